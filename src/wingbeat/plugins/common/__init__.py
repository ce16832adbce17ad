"""What the process, pod, operator and connector plugins share."""

from wingbeat._aliases import forward_attributes

forward_attributes(__name__)
