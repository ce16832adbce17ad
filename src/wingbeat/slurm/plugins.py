"""The plugins of one machine, run on `SlurmMachine` for the tasks of Slurm queues."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate
from google.protobuf.message import DecodeError

from wingbeat.engine import task_facts
from wingbeat.execution import TaskExecutionContext
from wingbeat.images.resolve import BUILDER
from wingbeat.machine import LaunchError, LaunchSpec
from wingbeat.machine.protocol import BatchJob
from wingbeat.plugins.attempt.pods import Pod, pod_of
from wingbeat.plugins.base import PluginWrapper
from wingbeat.plugins.process.frameworks import LocalJob, local_job
from wingbeat.plugins.protocol import PermanentPluginError, Plugin, Transition
from wingbeat.resources import Reason, TaskAction
from wingbeat.resources.taskaction import ANNOTATION_QUEUE
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.queues import configured_name
from wingbeat.slurm.flyte_plugin import (
    BATCH_SCRIPT,
    config_of,
    ignored_warning,
    refuse_container_image,
    refuse_unapplied,
    script_launch,
    text_of,
    with_apptainer,
    with_command,
)
from wingbeat.slurm.jobs import SUSPENDED
from wingbeat.slurm.machine import SlurmMachine
from wingbeat.slurm.site import Demand
from wingbeat.storage import Storage

_PLACEMENT = "slurm"
"""Marks a plugin state as this back end's. Its value is the job and node that an event has named."""
_TOO_LARGE = re.compile(r"node configuration is not available|can not be satisfied|PartitionConfig|More processors")
"""What Slurm says of a job that no node can hold."""


class OnSlurm(PluginWrapper):
    """Takes over the actions of Slurm queues from the plugin with the id of `inner`, and serves `task_types`.

    `inner` is a second instance of that plugin, which launches on `machine`. An attempt whose state has the key `slurm`
    belongs to this plugin, whatever the settings say later.
    """

    state_keys = (_PLACEMENT,)
    task_types: tuple[str, ...] = ()

    def __init__(
        self,
        inner: Plugin,
        machine: SlurmMachine,
        node: Budget,
        task_types: Iterable[str] = (),
        *,
        apptainer: bool = False,
        refuse_images: bool = False,
    ) -> None:
        """`node` is the budget in which the engine admits the actions."""
        super().__init__(inner)
        self.id, self.alternative_to = f"slurm-{inner.id}", inner.id
        self.task_types, self.fallback_types = tuple(task_types), ()
        self.lookahead = 256
        self.uses_machine = False  # A job's claim is in another budget, so the engine takes the concurrency slot.
        self._machine, self._node, self._apptainer = machine, node, apptainer
        self._refuse_images = refuse_images

    def accepts(self, action: TaskAction, state: dict[str, Any] | None) -> bool:
        if state is not None:
            return _PLACEMENT in state
        site, queue = self._machine.site, action.metadata.annotations.get(ANNOTATION_QUEUE, "")
        known, own = self._machine.budget.settings.queues, site.queue_of(queue)
        unknown = bool(queue and site.default_queue) and not own and configured_name(queue, known) not in known
        if not (unknown or own):
            return False
        pod = _pod(action.spec.task_template)
        # Images are built on the server's node, since others may have no internet.
        return pod.container.image != BUILDER and (pod.requests_resources or not unknown)

    async def handle(self, context: TaskExecutionContext) -> Transition:
        if context.paused and context.state:
            # A held job keeps its slot in the queue. That delays other runs, unless the pause covers them too.
            node, queue = self._node, context.queue
            in_the_way = node.limits(queue, 0) and not node.pauses.covering("", node.queue_name(queue))
            self._machine.withdraw(context.state.get("token", ""), from_slurm=in_the_way)
        if self._refuse_images and not self._apptainer and context.state is None:
            refuse_container_image(context.template)
        context = with_apptainer(context) if self._apptainer else context
        if context.state is None:
            refuse_unapplied(context.template)
        transition = _explain_size(context, await super().handle(with_command(context)))
        before, reasons = context.state or {}, transition.reasons
        if context.state is None:
            gpu = context.template.extended_resources.gpu_accelerator
            warnings = (
                ignored_warning(context.template),
                self._machine.site.gpu_warning(gpu.device, gpu.partition_size),
            )
            reasons += tuple(Reason(message, context.now, warning=True) for message in warnings if message)
        if not (state := before if transition.state is None else transition.state):
            return transition
        placement = self._machine.placement(state.get("replica") or state.get("token", ""))
        if placement and placement != before.get(_PLACEMENT):
            at = context.now if before.get(_PLACEMENT) else transition.occurred_at or context.now
            reasons = (Reason(placement, at, warning=placement.startswith(SUSPENDED)), *reasons)
        # A job does not end when the server's node restarts.
        state = {name: value for name, value in state.items() if name != "boot"}
        state[_PLACEMENT] = placement or before.get(_PLACEMENT, "")
        return msgspec.structs.replace(transition, state=None if state == before else state, reasons=reasons)


async def as_job(
    machine: SlurmMachine, storage: Storage, context: TaskExecutionContext, spec: LaunchSpec
) -> LaunchSpec:
    """For `ProcessSettings.adapt`."""
    template, config = context.template, config_of(context.template)
    reusable, interruptible = template.type == "actor", context.action.spec.interruptible
    framework = local_job(template, allocated=True)
    cpus, memory = spec.threads, spec.memory and max(spec.memory, spec.memory_limit)  # Slurm's one figure is both.
    if framework:
        cpus, memory = framework.allocation(cpus, memory)
        spec = msgspec.structs.replace(spec, threads=max(1, cpus // framework.processes))
    gpu = template.extended_resources.gpu_accelerator
    demand = Demand(
        queue=context.queue,
        cpus=cpus,
        memory=memory,
        gpus=spec.gpus,
        device=machine.site.gpu_type(gpu.device, gpu.partition_size),
        interruptible=template.metadata.interruptible if interruptible is None else interruptible,
        timeout=0.0 if reusable else task_facts(context.action.spec.task_template).max_runtime,
        own=config.options() if config else None,
        nodes=framework.nodes if framework else 0,
    )
    try:
        job = machine.batch_job(demand, template.id.name.partition(".")[0] if reusable else template.id.name)
    except LaunchError as error:
        raise PermanentPluginError(error.code, error.message) from None
    if framework and not framework.nodes:
        _check_one_node(context, framework, job)
    job = msgspec.structs.replace(
        job,
        nodes=demand.nodes,
        setup="\n".join(filter(None, [job.setup, *(config.setup if config else ())])),
        step_options=None if template.type == BATCH_SCRIPT else config.step_options if config else (),
    )
    if config is not None:
        spec = msgspec.structs.replace(spec, env=spec.env | {name: text_of(x) for name, x in config.env.items()})
        spec = await script_launch(storage, context, config, spec) if template.type == BATCH_SCRIPT else spec
    return msgspec.structs.replace(spec, job=job)


def _explain_size(context: TaskExecutionContext, transition: Transition) -> Transition:
    error = transition.error
    if not (error and error.code in ("SlurmRefused", "JobCannotStart") and _TOO_LARGE.search(error.message)):
        return transition
    if not (framework := local_job(context.template, allocated=True)) or not framework.workers:
        return transition
    message = (
        f"{framework.framework.capitalize()} cannot run across nodes on Slurm, and no node of the queue holds task "
        f"{context.template.id.name} with all its workers. Declare fewer or smaller workers, or use a queue with "
        f"larger nodes. {error.message}"
    )
    return msgspec.structs.replace(transition, error=msgspec.structs.replace(error, message=message))


def _check_one_node(context: TaskExecutionContext, framework: LocalJob, job: BatchJob) -> None:
    """Raises PermanentPluginError."""
    for option in job.options:
        if framework.framework != "pytorch" and option.startswith("--nodes=") and option != "--nodes=1":
            raise PermanentPluginError(
                "BadTaskSpecification",
                f"{framework.framework.capitalize()} cannot run across nodes on Slurm, but the queue of task "
                f"{context.template.id.name} has {option}. Use a queue with one node: all workers run there",
            )


@lru_cache(maxsize=512)
def _pod(template: bytes) -> Pod:
    try:
        return pod_of(TaskTemplate.FromString(template))
    except (DecodeError, PermanentPluginError):  # The reconcile reports it.
        return pod_of(TaskTemplate())
