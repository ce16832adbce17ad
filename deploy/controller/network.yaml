apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: wingbeat-controller
  namespace: flyte
  labels:
    app: wingbeat-controller
spec:
  podSelector:
    matchLabels:
      app: wingbeat-controller
  policyTypes:
  - Ingress
  ingress:
  - ports:
    - port: 9443
  - ports:
    - port: 8081
