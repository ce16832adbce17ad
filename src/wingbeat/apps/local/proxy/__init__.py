"""The fallback data plane, for platforms without an Envoy build. It has the same behavior, and is slower."""
