"""Apps on Kubernetes, as Knative Services. Needs `wingbeat[kubernetes]`."""

from wingbeat._aliases import forward_attributes

forward_attributes(__name__)
