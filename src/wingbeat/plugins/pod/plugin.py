"""Tasks as pods: one for each launch of an attempt, looked up by its name and by the uid of its action."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping

import msgspec

from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, ObjectCache
from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.attempt.outcome import TAIL_LINES, is_terminated
from wingbeat.plugins.attempt.results import announce_abort
from wingbeat.plugins.common.references import substitute
from wingbeat.plugins.container.requests import data_config, input_renderer
from wingbeat.plugins.pod import finalizer
from wingbeat.plugins.pod.bucket_keys import PodKeys
from wingbeat.plugins.pod.build import build_pod
from wingbeat.plugins.pod.capacity import PodCapacity
from wingbeat.plugins.pod.classify import STARTING, Verdict, classify, ended_with, last_verdict, terminating
from wingbeat.plugins.pod.copilot import uploaded
from wingbeat.plugins.pod.credentials import CredentialSecrets
from wingbeat.plugins.pod.editor import announce_editor, protect_editor
from wingbeat.plugins.pod.ending import disruption_of, with_cause
from wingbeat.plugins.pod.kueue import Queues
from wingbeat.plugins.pod.launches import Cluster, KubernetesPlugin
from wingbeat.plugins.pod.masking import SecretMasks
from wingbeat.plugins.pod.nodes import released, tolerate_lost_node
from wingbeat.plugins.pod.owner import NamespaceOwner
from wingbeat.plugins.pod.pods import Pod, decode_pod
from wingbeat.plugins.pod.problems import state_after
from wingbeat.plugins.pod.replay import ReplayHooks, cannot_start, has_replay_hooks, start_error, suspect
from wingbeat.plugins.pod.settings import Json, PodSettings
from wingbeat.plugins.pod.sidecars import annotate, task_container
from wingbeat.plugins.pod.watch import PODS, PodWatch
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import LOG_TAIL, PluginPhase, Reason
from wingbeat.storage import Storage

ABORT_GRACE = 30
"""Seconds that a container has to end by itself where its pod is given more for other reasons; as is usual for pods."""
TASK_TYPES = ("python", "python-task", "container", "raw-container", "sidecar", "pod", "actor", "sandboxed-python")
SLOW_START = 30.0
"""Seconds after which it is asked why the containers of a pod are not there yet."""
EXIT_WAIT = 15.0
"""Seconds for which a timeout waits for the exit of a task that has stored its outputs."""
REMEMBERED_CAUSES = 5
INIT_LINES = 5
"""Of a running init container's output, in the warning about it."""


class PodPlugin(KubernetesPlugin[Pod]):
    """`run` has to run beside the engine."""

    id = "pod"
    task_types: tuple[str, ...] = (*TASK_TYPES, "*")
    """Any other that comes with an image runs in it, as with Flyte's executor."""
    kind = "pod"
    resource = PODS
    create_first = True
    withdraws_atomically = True
    _editor_key: Callable[[], bytes] | None = None

    def __init__(
        self,
        client: Client,
        storage: Storage,
        *,
        namespace: str,
        contract: Contract,
        settings: PodSettings | None = None,
        secrets: ClusterSecrets | None = None,
        owner: NamespaceOwner | None = None,
        editor_key: Callable[[], bytes] | None = None,
        kueue: Queues | None = None,
        capacity: PodCapacity | None = None,
        masks: SecretMasks | None = None,
        bucket_keys: PodKeys | None = None,
        is_confined: bool = False,
    ) -> None:
        """Without `secrets` a webhook of the cluster has to put them into pods. With `editor_key`, the app gateway
        serves debug sessions."""
        self._editor_key = editor_key
        self._pods = PodWatch(client, namespace, kueue, masks)
        if capacity is not None:
            capacity.follow(namespace, self._pods)
        self._replay = ReplayHooks()
        super().__init__(
            Cluster(
                client=client,
                storage=storage,
                namespace=namespace,
                contract=contract,
                settings=settings or PodSettings(),
                secrets=secrets,
                pods=self._pods,
                credentials=CredentialSecrets(client, namespace),
                owner=owner,
                capacity=capacity,
                bucket_keys=bucket_keys,
                is_confined=is_confined,
            )
        )

    @property
    def cache(self) -> ObjectCache[Pod]:
        return self._pods.cache

    async def run(self) -> None:
        """Follow the cluster's pods until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._pods.lost.run(self._settings))
            group.create_task(self._pods.kueue.run())
            group.create_task(self._pods.masks.run())
            await self.cache.run()

    async def _handle(self, context: TaskExecutionContext) -> Transition:
        """Besides what all launches do: tell what keeps the pod from starting, once for each cause."""
        transition = await super()._handle(context)
        state = state_after(context, transition)
        if state and (pod := self.cache.get(state.get(self.kind, ""))):
            await annotate(self._client, self._namespace, pod, context.template)
            transition = announce_editor(transition, context, pod)
        if transition.phase is not PluginPhase.INITIALIZING or not state:
            return transition
        pod = self.cache.get(state[self.kind])
        if pod is not None and pod.metadata.deletion_timestamp is not None:
            return transition
        if transition.reason == STARTING:
            transition = await self._look_for_cause(context, transition, state["uid"], pod)
        reason = transition.reason
        # What follows the first words may be other each time: numbers of tries, names of sandboxes.
        cause = ": ".join(reason.split(": ")[:2])
        told = str(state.get("told", "")).splitlines()
        if reason == STARTING or (cause := " ".join(cause.split())) in told:
            return transition
        if pod is not None and (init := pod.blocking_init) is not None and transition.logs_available:
            reason += await self._output(pod, init.name, INIT_LINES)
        reasons = (*transition.reasons, Reason(reason, context.now, warning=True))
        state = {**state, "told": "\n".join([*told, cause][-REMEMBERED_CAUSES:])}
        return msgspec.structs.replace(transition, reasons=reasons, state=state)

    async def _look_for_cause(
        self, context: TaskExecutionContext, transition: Transition, uid: str, pod: Pod | None
    ) -> Transition:
        """Of a pod that does not say itself why it takes so long to start."""
        scheduled = pod.status.condition("PodScheduled") if pod is not None else None
        since = scheduled.last_transition_time if scheduled is not None else None
        left = SLOW_START - (context.now - since).total_seconds() if since is not None else SLOW_START
        reason = await self.cluster.pods.warnings.last(uid) if left <= 0 else ""
        again = left if left > 0 else SLOW_START
        return msgspec.structs.replace(
            transition, reason=reason or STARTING, check_after=min(again, transition.check_after or again)
        )

    async def _output(self, pod: Pod, container: str, count: int) -> str:
        """Its last lines, as the end of a message."""
        lines = await self._pods.last_lines(pod, container, count)
        return LOG_TAIL + "\n".join(lines) if lines else ""

    def finished(self) -> Iterable[Pod]:
        return (pod for pod in self.cache.items() if pod.finished)

    async def abort(self, context: TaskExecutionContext) -> None:
        """Ask for the end of every pod of this action. It has the grace period of its specification to end by itself;
        a later launch waits for it."""
        running = [pod for pod in await self._of(context) if not pod.finished]
        if running and not context.state:  # A pod is created before its state is written, so the engine missed it.
            await announce_abort(self._storage, context)
        for pod in running:
            await self._delete(pod)
        if context.timed_out and await self._storage.existing(context.paths.outputs):
            await self._wait_for_exit(context)

    async def _wait_for_exit(self, context: TaskExecutionContext) -> None:
        """Only the exit code tells whether the task had finished before its timeout."""
        name = (context.state or {}).get(self.kind, "")
        deadline = time.monotonic() + EXIT_WAIT
        while time.monotonic() < deadline:
            pod = self.cache.get(name)
            if pod is None or pod.finished:
                return
            await asyncio.sleep(0.1)

    async def finalize(self, context: TaskExecutionContext) -> None:
        """The end of the launch is on record, so its pod may go. One that ran to the end of its task is left for
        `kubectl`, until its action is collected or a quota needs its place."""
        going = context.action.deleting
        for pod in await self._of(context):
            if pod.metadata.deletion_timestamp is not None:
                await self._pods.before_delete(pod)  # It may go with the finalizer.
                await finalizer.remove(self._client, self._namespace, pod)
                continue
            await finalizer.remove(self._client, self._namespace, pod)
            if going or self._settings.delete_finished_pods or not pod.ended(task_container(pod, context.template)):
                await self._delete(pod)
            elif not pod.finished and not pod.all_ended:
                await self._end_side_cars(pod)
        if going:
            self._pods.forget(context.action.metadata.uid)

    # -- parts of a reconcile ----------------------------------------------------------------------------------------

    def _decode(self, data: bytes) -> Pod:
        return decode_pod(data)

    def _cached(self, name: str) -> Pod | None:
        return self.cache.get(name)

    def _known(self, uid: str) -> Mapping[str, Pod]:
        return self._pods.of(uid)

    def _still_going(self, uid: str) -> str | None:
        pods = self._pods.of(uid).items()
        return next((name for name, pod in pods if not (pod.finished or uploaded(pod) or released(pod))), None)

    def _departed(self, context: TaskExecutionContext, uid: str) -> tuple[Pod, Verdict] | None:
        pod = self._pods.departed.get((context.state or {}).get(self.kind, ""))
        if pod is None or pod.metadata.uid != uid or not (pod.finished or pod.metadata.deletion_timestamp):
            return None
        return pod, last_verdict(pod, task_container(pod, context.template))

    def _problem(self, context: TaskExecutionContext) -> str:
        pod = self.cache.get((context.state or {}).get(self.kind, ""))
        deleted = pod is not None and pod.metadata.deletion_timestamp is not None and not pod.unscheduled
        return super()._problem(context) or (terminating(pod) if pod is not None and deleted else "")

    def _is_stale(self, context: TaskExecutionContext, cached: Pod) -> bool:
        reported = PluginPhase.of_wire_name(context.action.status.plugin_phase)
        scheduled = reported is PluginPhase.INITIALIZING and cached.unscheduled
        return scheduled or (reported is PluginPhase.RUNNING and cached.status.phase == "Pending")

    def _unscheduled(self, context: TaskExecutionContext, found: Pod) -> bool:
        return found.unscheduled

    async def _after_withdrawal(self, context: TaskExecutionContext, found: Pod) -> None:
        await finalizer.remove(self._client, self._namespace, found)

    async def _create(self, body: Json) -> Pod:
        if self.cluster.owner is not None:
            await self.cluster.owner.adopt(body)
        return await super()._create(body)

    async def _build(self, context: TaskExecutionContext, pod_template: Json | None) -> Json:
        template = context.template
        has_image = template.container.image or template.HasField("k8s_pod")
        if template.type not in TASK_TYPES and (template.custom.fields or not has_image):
            why = "a plain pod would ignore its plugin_config" if has_image else "the task has no image to run in a pod"
            raise PermanentPluginError(
                "PluginNotFound",
                f"no plugin in this cluster handles task type {template.type!r}, and {why}: ask the administrator to "
                "start Wingbeat with --connectors URL, the address of a connector server for this type",
            )
        body = build_pod(
            context,
            self._settings,
            self.cluster.contract,
            namespace=self._namespace,
            pod_template=pod_template,
            secrets_follow=self._secrets is not None,
        )
        self._pods.kueue.submit(body, context.queue)
        protect_editor(body, context, self._editor_key)
        await self._give_secrets(context, body["spec"])
        self.cluster.give_bucket_key(body["spec"], context.id)
        hooks = await self._replay.store(self._storage, context, self.cluster.contract)
        self._replay.add(body, context, self.cluster.contract, hooks)
        tolerate_lost_node(body["spec"], self._settings)
        if data_config(context.template) is not None:
            for container in body["spec"]["containers"]:
                for part in ("command", "args"):
                    words = container.get(part) or []
                    container[part] = substitute(words, await input_renderer(self._storage, context, words))
        return body

    async def _transition(
        self, context: TaskExecutionContext, found: Pod | None, verdict: Verdict, state: Json | None
    ) -> Transition:
        if found is not None and (container := suspect(found)) is not None:
            log = await self._last_lines(context, found) if container.state.terminated else []
            if cause := start_error(container, log):
                raise cannot_start(found, cause)
        transition = await super()._transition(context, found, verdict, state)
        if found is not None and (evicted := await self._evicted_unmarked(context, found, verdict, transition)):
            return await super()._transition(context, found, evicted, state)
        error = transition.error
        if found is None or error is None or not verdict.init_container or LOG_TAIL in error.message:
            return transition
        message = error.message + await self._output(found, verdict.init_container, TAIL_LINES)
        return msgspec.structs.replace(transition, error=msgspec.structs.replace(error, message=message))

    async def _evicted_unmarked(
        self, context: TaskExecutionContext, pod: Pod, verdict: Verdict, transition: Transition
    ) -> Verdict | None:
        """An eviction at a disk limit leaves no trace in the status of a pod that exits with 0, only an Event. Listing
        Events is expensive, so that is not done for a success with the hooks, which store no result after SIGTERM."""
        if not (verdict.ended and pod.has_disk_limit and pod.all_ended) or is_terminated(exit := verdict.facts):
            return None
        if transition.error is None and has_replay_hooks(pod):
            return None
        if not (message := await self._pods.eviction_event(pod)):
            return None
        marked = msgspec.structs.replace(pod.status, reason="Evicted", message=message)
        why = disruption_of(msgspec.structs.replace(pod, status=marked))
        return ended_with(with_cause(exit, why), verdict.tail) if why else None

    def _deletion(self, found: Pod) -> Json:
        # Who stores outputs may take long, but nobody wants them any more.
        return {"gracePeriodSeconds": ABORT_GRACE} if found.uploader is not None else {}

    def _judge(self, context: TaskExecutionContext, found: Pod) -> Verdict:
        return classify(found, task_container(found, context.template), self._settings, context.now)

    def _telling(self, found: Pod) -> Pod:
        return found

    async def _end_side_cars(self, pod: Pod) -> None:
        """A deadline that has passed ends the containers and leaves the pod with its logs. That marks it as failed,
        so the pod of a successful task is deleted instead if its log is archived."""
        ends = [each.state.terminated for each in pod.status.container_statuses if each.state.terminated]
        if not any(end.exit_code for end in ends) and await self._pods.log_outlives(pod):
            return await self._delete(pod)
        path = PODS.path(self._namespace, pod.metadata.name)
        body = {"metadata": {"uid": pod.metadata.uid}, "spec": {"activeDeadlineSeconds": 1}}
        try:
            await self._client.request("PATCH", path, body=body, content_type=MERGE)
        except ApiError as error:
            if error.status == 403:
                await self._delete(pod)
            elif error.status not in (404, 409):
                raise
