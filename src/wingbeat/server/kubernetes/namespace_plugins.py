"""The plugins that run tasks in one namespace, with their watches."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from wingbeat.concurrency.supervisor import Supervisor
from wingbeat.plugins.operators import operator_plugins
from wingbeat.plugins.pod import PodPlugin
from wingbeat.plugins.shared_pods import SharedPodPlugin
from wingbeat.resources import ActionId
from wingbeat.server.kubernetes.finalizers import LiveActions, PodFinalizers
from wingbeat.server.kubernetes.leftovers import Leftovers


class NamespacePlugins:
    def __init__(self, pod: PodPlugin, requeue: Callable[[ActionId], None], keep: float) -> None:
        """A shared pod stays for `keep` seconds after its end."""
        self.pod, self.cluster = pod, pod.cluster
        self.operators = operator_plugins(pod.cluster)
        self.shared = SharedPodPlugin(pod.cluster) if pod.cluster.settings.share_pods else None
        self.pods = [self.shared, pod] if self.shared else [pod]
        self.by_id: dict[str, Any] = {each.id: each for each in self.operators} | {x.id: x for x in self.pods}
        pod.on_change(requeue)
        if self.shared is not None:
            self.shared.start(requeue, keep=keep)

    def start_watches(self, supervisor: Supervisor) -> None:
        supervisor.start("pod watch", self.pod.run, leader_only=True)
        for operator in self.operators:
            supervisor.start(f"{operator.kind} watch", operator.run, leader_only=True)

    def start_cleanup(self, supervisor: Supervisor, live: LiveActions, home: PodFinalizers | None) -> PodFinalizers:
        """`home` is what this returned for the server's own namespace."""
        finalizers = PodFinalizers(self.cluster, live, home)
        supervisor.start("pod finalizers", finalizers.run, leader_only=True)
        leftovers = Leftovers(self.cluster, [self.pod, *self.operators], live)
        supervisor.start("finished pods", leftovers.run, leader_only=True)
        if self.cluster.secrets is not None:  # Beside Flyte, pods have no credentials of ours.
            sweep = partial(self.cluster.credentials.run, live, lambda name: self.pod.cache.get(name) is not None)
            supervisor.start("expired credentials", sweep, leader_only=True)
        return finalizers

    async def run_shared_pods(self) -> None:
        """Call it once all attempts in this namespace were resumed."""
        if self.shared is not None:
            self.shared.sweep()
            await self.shared.workers.run()
