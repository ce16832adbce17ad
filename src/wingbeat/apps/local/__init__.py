"""Apps on one machine: replicas run as processes behind Envoy, and scale to zero by Knative's autoscaling rules."""
