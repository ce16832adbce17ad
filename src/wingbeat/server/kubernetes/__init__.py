"""The Kubernetes back end of `wingbeat serve` and `wingbeat controller`."""
