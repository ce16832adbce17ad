apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- account.yaml
- webhook.yaml
- deployment.yaml
- network.yaml
