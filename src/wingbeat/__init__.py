"""Wingbeat, a back end for the Flyte 2 SDK: the engine, the control plane and app serving."""

__version__ = "0.6.0"
