apiVersion: v1
kind: ConfigMap
metadata:
  name: config-network
  namespace: knative-serving
data:
  ingress-class: kourier.ingress.networking.knative.dev
  domain-template: '{{.Name}}.{{.Domain}}'
  autocreate-cluster-domain-claims: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: config-domain
  namespace: knative-serving
data:
  apps.example.com: ''
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: config-autoscaler
  namespace: knative-serving
data:
  allow-zero-initial-scale: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: config-defaults
  namespace: knative-serving
data:
  max-revision-timeout-seconds: '3600'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: config-features
  namespace: knative-serving
data:
  kubernetes.podspec-affinity: enabled
  kubernetes.podspec-nodeselector: enabled
  kubernetes.podspec-tolerations: enabled
  kubernetes.podspec-persistent-volume-claim: enabled
  kubernetes.podspec-persistent-volume-write: enabled
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: config-kourier
  namespace: knative-serving
data:
  extauthz-host: wingbeat.flyte.svc.cluster.local:8092
  extauthz-protocol: grpc
  extauthz-failure-mode-allow: 'false'
  extauthz-max-request-body-bytes: '1'
  extauthz-pack-as-bytes: 'true'
