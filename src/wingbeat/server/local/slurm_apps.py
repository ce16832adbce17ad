"""Which apps run as jobs, and what their jobs ask for."""

from __future__ import annotations

import math
from typing import Any

import structlog
from msgspec.structs import replace

from wingbeat.apps.backend import Revision
from wingbeat.apps.local.probes import NodeProber
from wingbeat.machine import LaunchError, LaunchSpec
from wingbeat.machine.protocol import PROBE_PROTOCOL
from wingbeat.slurm.machine import SlurmMachine
from wingbeat.slurm.node.tunnel import tls_context
from wingbeat.slurm.site import Demand

IDLE_SECONDS = 900.0
"""The default of `scaledown_after`. The next job may wait long in the queue."""
_NO_POOL = ("", "default")
log = structlog.get_logger("wingbeat.slurm")


class SlurmApps:
    """A `BatchScheduler`. `open_ports` is the operator's consent to ports that the other users of a node can reach.
    `no_envoy` says why the ingress is not Envoy. `endpoint` is the server's URL for the nodes."""

    def __init__(
        self, machine: SlurmMachine, certificate: str, endpoint: str, *, open_ports: bool, no_envoy: str
    ) -> None:
        self.machine, self._endpoint = machine, endpoint
        self.prober = NodeProber(tls_context(certificate), tls_context(certificate, alpn=PROBE_PROTOCOL))
        self._open_ports, self._no_envoy = open_ports, no_envoy

    def place(self, revision: Revision, spec: Any) -> Revision:
        site, pool = self.machine.site, spec.cluster_pool
        isolate = self._needs_isolation(revision) and not self._no_envoy
        if pool in site.queues or pool not in _NO_POOL:
            queue = pool  # `check` refuses one that is not defined.
        elif revision.cpus or revision.memory or revision.gpus or isolate:
            queue = site.default_queue
        else:
            queue = ""
        if not queue:
            return revision
        if not spec.autoscaling.HasField("scaledown_period"):
            revision = replace(revision, scale=replace(revision.scale, idle_seconds=IDLE_SECONDS))
        env = revision.env | {"_U_EP_OVERRIDE": self._endpoint}
        gpu = spec.extended_resources.gpu_accelerator
        if warning := site.gpu_warning(gpu.device, gpu.partition_size):
            log.warning(warning, app=revision.app.name)
        return replace(revision, env=env, queue=queue, gpu_type=site.gpu_type(gpu.device, gpu.partition_size))

    def check(self, revision: Revision) -> None:
        queues = ", ".join(self.machine.site.queues) or "none"
        remedy = f"Name a queue of slurm_queues ({queues}): AppEnvironment(cluster_pool=...)"
        if self._no_envoy and revision.queue:
            raise LaunchError("EnvoyRequired", f"Apps on Slurm need Envoy. {self._no_envoy}")
        if revision.queue and revision.queue not in self.machine.site.queues:
            raise LaunchError("UnknownQueue", f"There is no queue {revision.queue[:100]!r}. {remedy}")
        if revision.queue:
            self.machine.batch_job(_demand(revision), revision.app.name)

    def adapt(self, revision: Revision, spec: LaunchSpec) -> LaunchSpec:
        self.check(revision)
        if not revision.queue:
            return spec
        job = self.machine.batch_job(_demand(revision), revision.app.name)
        return replace(spec, job=job, queue=revision.queue)

    def _needs_isolation(self, revision: Revision) -> bool:
        return revision.is_protected and not self._open_ports


def _demand(revision: Revision) -> Demand:
    return Demand(
        queue=revision.queue,
        cpus=math.ceil(revision.cpus),
        memory=revision.memory,
        gpus=revision.gpus,
        device=revision.gpu_type,
    )
