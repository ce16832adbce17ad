"""The Envoy data plane. Envoy is a separate process, configured through files, and survives a server restart.

Envoy has routes only for a working set of apps. `working_set.py` chooses them, `route_index.py` knows the names of all,
and `lookup.py` and `resuming.py` handle requests for the others. `responses.py` adds the responses to the statistics.
"""

from wingbeat.apps.local.envoy.plane import EnvoyDataPlane

__all__ = ["EnvoyDataPlane"]
