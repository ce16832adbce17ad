"""The server behind `wingbeat up`, `serve` and `controller`."""
