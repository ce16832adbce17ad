apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: wingbeat-secrets.flyte
  labels:
    app: wingbeat-controller
  annotations:
    admissions.enforcer/disabled: 'true'
webhooks:
- name: secrets.wingbeat.dev
  clientConfig:
    service:
      name: wingbeat-webhook
      namespace: flyte
      path: /mutate--v1-pod
      port: 443
  rules:
  - apiGroups:
    - ''
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - pods
  objectSelector:
    matchLabels:
      inject-flyte-secrets: 'true'
  namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: flyte
  failurePolicy: Fail
  sideEffects: None
  admissionReviewVersions:
  - v1
  timeoutSeconds: 10
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: wingbeat-secrets.flyte
  labels:
    app: wingbeat-controller
rules:
- apiGroups:
  - admissionregistration.k8s.io
  resources:
  - mutatingwebhookconfigurations
  verbs:
  - get
  - patch
  resourceNames:
  - wingbeat-secrets.flyte
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: wingbeat-secrets.flyte
  labels:
    app: wingbeat-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: wingbeat-secrets.flyte
subjects:
- kind: ServiceAccount
  name: wingbeat-controller
  namespace: flyte
