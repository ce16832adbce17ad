"""The single-machine back end of `wingbeat up`."""
