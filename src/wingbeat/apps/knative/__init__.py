"""Apps as Knative Services of a Kubernetes cluster. Needs the packages of `wingbeat[kubernetes]`."""

from wingbeat._aliases import forward_attributes

forward_attributes(__name__)
