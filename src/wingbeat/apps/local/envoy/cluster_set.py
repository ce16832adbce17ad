"""The clusters of one Envoy, and how each learns its endpoints.

Envoy opens an inotify instance for each endpoint file that it watches, and aborts when the user has none left: usually
at 128. So only some clusters watch their files. The others are static clusters with a copy of the file's contents, and
changing their endpoints makes Envoy parse all clusters again. It also replaces the cluster, which then forgets its open
requests. So clusters with a concurrency limit are the first to get a watch, and without one they use a single replica.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec
import structlog

from wingbeat.apps.local.envoy.bootstrap import CLUSTERS
from wingbeat.apps.local.envoy.clusters import assigned
from wingbeat.apps.local.envoy.parts import Json, Target, from_file
from wingbeat.apps.local.envoy.process import CLUSTER, EnvoyProcess

log = structlog.get_logger("wingbeat.apps")

_INSTANCE_LIMITS = ("/proc/sys/fs/inotify/max_user_instances", "/proc/sys/user/max_inotify_instances")
_USUAL_INSTANCES = 128
_EDS = "eds_cluster_config"


def watch_limit() -> int:
    """A third of the user's inotify instances. The limiter and the user's other programs need some too."""
    limits = []
    for path in _INSTANCE_LIMITS:
        with contextlib.suppress(OSError, ValueError):
            limits.append(int(Path(path).read_text()))
    return min(limits, default=_USUAL_INSTANCES) // 3


class ClusterSet:
    """Writes an Envoy's clusters. At most `watch_limit()` of them watch their endpoint files. A cluster with a
    concurrency limit is never replaced by one that has the same replica, unless its own settings have changed."""

    def __init__(self, envoy: EnvoyProcess) -> None:
        self._envoy = envoy
        self._limit = watch_limit()
        self.known: dict[str, Json] = {}
        """Those that Envoy has accepted, by name, as if all of them watched their files."""
        self._watching: list[str] = []
        """The least recently changed comes first."""
        self._copies: dict[str, Json] = {}
        """The endpoints that were last written for the others."""
        self._accepted = False
        """Whether Envoy has those copies."""
        self._warned = False

    def restore(self) -> None:
        """Take over the clusters that an earlier server wrote."""
        stored = self._envoy.stored_clusters()
        self.known = {name: _dynamic(cluster) for name, cluster in stored.items()}
        self._watching = [name for name, cluster in stored.items() if _EDS in cluster]
        self._copies = {name: each["load_assignment"] for name, each in stored.items() if "metadata" in each}

    def _choose_watching(self, clusters: Mapping[str, Json], changed: Collection[str]) -> list[str]:
        """New clusters, and those whose endpoints have `changed`, get a watch if one is free or belongs to a cluster
        that needs it less: first those without replicas, then those without a concurrency limit."""
        watching = [name for name in self._watching if _EDS in clusters.get(name, ())]
        wanting = [
            name
            for name, cluster in clusters.items()
            if _EDS in cluster and (name in changed or _EDS not in self.known.get(name, ())) and name not in watching
        ]
        candidates = [*watching, *(name for name in wanting if not self._kept_copy(clusters[name]))]
        if (excess := len(candidates) - self._limit) > 0:
            idle = [name for name in candidates if not assigned(_endpoints(clusters[name]))]
            unlimited = [name for name in reversed(candidates) if not _is_limited(clusters[name])]
            dropped = list(dict.fromkeys([*idle, *unlimited, *reversed(candidates)]))[:excess]
            return [name for name in candidates if name not in dropped]
        return candidates

    def _kept_copy(self, cluster: Json) -> Json | None:
        """The copy of a cluster with a concurrency limit, for as long as its replica takes new requests."""
        copy = self._copies.get(cluster["name"])
        if copy and _is_limited(cluster) and assigned(copy) and _entries(copy)[0] in _entries(_endpoints(cluster)):
            return copy
        return None

    def _copy(self, cluster: Json) -> Json:
        """The endpoints of a cluster without a watch."""
        endpoints = _endpoints(cluster)
        if _is_limited(cluster):
            del _entries(endpoints)[1:]
        return self._kept_copy(cluster) or endpoints

    async def update(self, clusters: dict[str, Json], changed: Collection[str] = ()) -> None:
        """Returns when Envoy has these and no others. Raises DataPlaneError."""
        watching = self._choose_watching(clusters, changed)
        copies = {name: self._copy(clusters[name]) for name in clusters.keys() - watching if _EDS in clusters[name]}
        static = {name: _static(clusters[name], copy) for name, copy in copies.items()}
        self._watching, self._copies, self._accepted = watching, copies, False
        if not self._warned and any(map(assigned, copies.values())):
            self._warned = True
            log.warning(
                "more app revisions have replicas than Envoy can watch, so replicas start and stop more slowly, and "
                "an app with WINGBEAT_MAX_CONCURRENCY may use only one; raise sysctl fs.inotify.max_user_instances and "
                "restart the server",
                watches=self._limit,
            )
        version = self._envoy.write(CLUSTERS, CLUSTER, list((clusters | static).values()))
        await self._envoy.applied({"cluster_manager.cds": version})
        self.known, self._accepted = clusters, True

    async def endpoints_written(self, versions: Mapping[Target, str]) -> None:
        """Returns when Envoy has these versions of the endpoint files. Raises DataPlaneError."""
        ours = {target.name: target for target in versions if _EDS in self.known.get(target.name, ())}
        copies = ours.keys() - self._watching
        if any(not self._accepted or self._copies.get(name) != self._copy(self.known[name]) for name in copies):
            await self.update(self.known, copies)
        self._watching.sort(key=ours.__contains__)
        expected = {f"cluster.{ours[name].key}": versions[ours[name]] for name in self._watching if name in ours}
        if expected:
            await self._envoy.applied(expected)


def _file(cluster: Json) -> str:
    path: str = cluster[_EDS]["eds_config"]["path_config_source"]["path"]
    return path


def _endpoints(cluster: Json) -> Json:
    try:
        [found] = msgspec.json.decode(Path(_file(cluster)).read_bytes())["resources"]
    except (OSError, ValueError, KeyError):
        found = {"endpoints": [{"lb_endpoints": []}]}
    return {"cluster_name": cluster["name"], "endpoints": found["endpoints"]}


def _entries(endpoints: Json) -> list[Json]:
    entries: list[Json] = endpoints["endpoints"][0]["lb_endpoints"]
    return entries


def _is_limited(cluster: Json) -> bool:
    return "per_host_thresholds" in cluster["circuit_breakers"]


def _static(cluster: Json, endpoints: Json) -> Json:
    origin = {"filter_metadata": {"wingbeat": {"endpoints": _file(cluster)}}}
    rest = {key: value for key, value in cluster.items() if key != _EDS}
    return rest | {"type": "STATIC", "load_assignment": endpoints, "metadata": origin}


def _dynamic(cluster: Json) -> Json:
    """The inverse of `_static`."""
    if "metadata" not in cluster:
        return cluster
    source = from_file(cluster["metadata"]["filter_metadata"]["wingbeat"]["endpoints"])
    rest = {key: value for key, value in cluster.items() if key not in ("load_assignment", "metadata")}
    return rest | {"type": "EDS", _EDS: {"eds_config": source}}
