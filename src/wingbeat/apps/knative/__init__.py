"""Apps on Kubernetes, as Knative Services. Needs `wingbeat[kubernetes]`."""
