"""The Envoy data plane. Envoy is a separate process, configured through files, and survives a server restart."""

from wingbeat.apps.local.envoy.plane import EnvoyDataPlane

__all__ = ["EnvoyDataPlane"]
