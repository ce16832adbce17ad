"""The server behind `wingbeat up`, `serve` and `controller`."""

from wingbeat._aliases import forward_attributes

forward_attributes(__name__)
