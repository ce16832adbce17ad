"""Code shared by the process, pod, operator and connector plugins."""

from wingbeat._aliases import forward_attributes

forward_attributes(__name__)
