"""Clients of Flyte's own control plane, for `wingbeat controller`."""
