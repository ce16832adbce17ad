"""Tasks as jobs of an operator: a custom resource for each launch of an attempt, of which the operator makes pods."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from functools import reduce
from operator import getitem

import msgspec
from cachetools import LRUCache

from wingbeat.execution import TaskExecutionContext
from wingbeat.kubernetes import ApiError, ObjectCache
from wingbeat.plugins.operators.build import build_job
from wingbeat.plugins.operators.kinds import Json, Kind
from wingbeat.plugins.operators.objects import JobObject, decode_job
from wingbeat.plugins.operators.pods import telling, with_pods
from wingbeat.plugins.operators.shared import BeingDeleted, SharedObjects
from wingbeat.plugins.operators.sizes import oversized_pod
from wingbeat.plugins.operators.vital import VitalPods, is_cause, loss, lost
from wingbeat.plugins.pod import (
    LABEL_ATTEMPT,
    LABEL_GENERATION,
    LABEL_MANAGED,
    Cluster,
    KubernetesPlugin,
    NotYet,
    Pod,
    Verdict,
    service_name,
)
from wingbeat.plugins.pod.classify import ended_with
from wingbeat.plugins.pod.editor import refuse_editor
from wingbeat.plugins.pod.ending import DELETED, deleted
from wingbeat.plugins.pod.nodes import released, tolerate_lost_node
from wingbeat.plugins.pod.watch import REMEMBERED_DELETIONS
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import PluginPhase, Reason

RECHECK_SECONDS = 30.0
"""Seconds until a job is looked at again of which there is no news."""
_SAME_LAUNCH = (LABEL_ATTEMPT, LABEL_GENERATION)
_NOT_RUNNING = (PluginPhase.QUEUED, PluginPhase.WAITING_FOR_RESOURCES, PluginPhase.INITIALIZING)
_ACTIVE = (PluginPhase.INITIALIZING, PluginPhase.RUNNING)
_LOG_SOURCE = "log"
"""State key, set once a job with `restarts_pods` has run: the pod and container last reported to have its log."""


class OperatorPlugin(KubernetesPlugin[JobObject]):
    """One kind of jobs. `run` has to run beside the engine, and so has the watch of pods."""

    def __init__(self, kind: Kind, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._kind = kind
        self.id = kind.task_type
        self.task_types: tuple[str, ...] = (kind.task_type,)
        self.kind = kind.kind
        self.resource = kind.resource
        self._wanted = asyncio.Event()
        self.cache: ObjectCache[JobObject] = ObjectCache(
            cluster.client,
            kind.resource.path(cluster.namespace),
            decode_job,
            labels=f"{LABEL_MANAGED}=true",
            changed=self._changed,
        )
        self._gone: LRUCache[str, JobObject] = LRUCache(REMEMBERED_DELETIONS)
        """By uid, jobs that had ended when they were deleted. Some operators do that at once."""
        self._vital = VitalPods(kind.vital)
        if kind.vital:
            cluster.pods.on_job_pod(self._vital.changed)

        self.shared = SharedObjects(cluster.client, cluster.namespace, kind.shared, self._used) if kind.shared else None

    async def run(self) -> None:
        """Look after the cluster's jobs, and what they share, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow())
            if self.shared is not None:
                group.create_task(self.shared.run())

    async def _follow(self) -> None:
        """From the first job on, since most clusters do not know them."""
        await self._wanted.wait()
        await self.cache.run()

    def _used(self) -> set[str] | None:
        """The names of what jobs share and use now; None while that is not known."""
        if self.cache.last_error is not None or (self._wanted.is_set() and not self.cache.synced.is_set()):
            return None
        going = (job for job in self.cache.items() if not self._kind.judge(job.status).ended)
        return {name for job in going for name in job.spec.cluster_selector.values()}

    def _changed(self, old: JobObject | None, new: JobObject | None) -> None:
        job = new or old
        assert job is not None
        if new is None and self._kind.judge(job.status).ended:
            self._gone[job.metadata.uid] = job
        self.cluster.pods.requeue(job.action_uid)

    async def _handle(self, context: TaskExecutionContext) -> Transition:
        """Besides what all launches do: tell once where the job's own page is."""
        transition = await super()._handle(context)
        state = transition.state or context.state
        if transition.phase is not PluginPhase.RUNNING or not state:
            return transition
        job = self.cache.get(state[self.kind])
        if self._kind.restarts_pods:
            transition = self._track_log_source(context, transition, job)
            state = transition.state or state
        page = self._kind.page(job.status) if job is not None else ""
        if not page or page == state.get("page"):
            return transition
        reasons = (*transition.reasons, Reason(page, context.now))
        return msgspec.structs.replace(transition, reasons=reasons, state={**state, "page": page})

    def _track_log_source(
        self, context: TaskExecutionContext, transition: Transition, job: JobObject | None
    ) -> Transition:
        """A restart changes no phase, so add a reason: its event points the attempt's log links at the new pod."""
        state, pod = transition.state or context.state or {}, transition.pod
        source = f"{pod.uid}/{pod.container_id}" if pod else ""
        reasons = transition.reasons
        if _LOG_SOURCE in state:
            restarting = job is not None and self._kind.judge(job.status).phase is not PluginPhase.RUNNING
            if pod is None or restarting or source == state[_LOG_SOURCE]:
                return transition
            reasons = (*reasons, Reason(f"the task now runs in pod {pod.name}", context.now))
        return msgspec.structs.replace(
            transition, reasons=reasons, state={**state, _LOG_SOURCE: source}, can_wait=False
        )

    def finished(self) -> Iterable[JobObject]:
        return (job for job in self.cache.items() if self._kind.judge(job.status).ended)

    async def abort(self, context: TaskExecutionContext) -> None:
        """Ask for the end of every job of this action; a later launch waits for its pods."""
        for job in await self._of(context):
            if not self._kind.judge(job.status).ended:
                await self._delete(job)

    async def finalize(self, context: TaskExecutionContext) -> None:
        """A job that has ended stays until its action is collected: logs are read from its pods."""
        going = context.action.deleting
        for job in await self._of(context):
            if going or self._settings.delete_finished_pods or not self._kind.judge(job.status).ended:
                await self._delete(job)
        if going:
            self._vital.forget(context.action.metadata.uid)
            self.cluster.pods.forget(context.action.metadata.uid)

    # -- parts of a reconcile ----------------------------------------------------------------------------------------

    def _name(self, context: TaskExecutionContext) -> str:
        return service_name(super()._name(context), self._kind.longest_name)

    async def _create(self, body: Json) -> JobObject:
        try:
            return await super()._create(body)
        except ApiError as error:
            if f'unknown field "{self._kind.optional_field}"' not in str(error):
                raise
        *parents, name = self._kind.optional_field.split(".")
        del reduce(getitem, parents, body)[name]
        return await super()._create(body)

    def _decode(self, data: bytes) -> JobObject:
        self._wanted.set()
        return decode_job(data)

    def _cached(self, name: str) -> JobObject | None:
        return None if self.cache.last_error else self.cache.get(name)

    def _known(self, uid: str) -> Mapping[str, JobObject]:
        return {job.metadata.name: job for job in self.cache.items() if job.action_uid == uid}

    def _still_going(self, uid: str) -> str | None:
        """What a job leaves running after its end does no harm; pods of jobs that were deleted may still write."""
        over = {_launch(job.metadata.labels) for job in self._known(uid).values() if self._kind.judge(job.status).ended}
        live = (pod for pod in self.cluster.pods.of(uid).values() if not (pod.finished or released(pod)))
        return next((pod.metadata.name for pod in live if _launch(pod.metadata.labels) not in over), None)

    def _departed(self, context: TaskExecutionContext, uid: str) -> tuple[JobObject, Verdict] | None:
        job = self._gone.get(uid)
        return (job, self._judge(context, job)) if job is not None else None

    def _unscheduled(self, context: TaskExecutionContext, found: JobObject) -> bool:
        """A job that has run may lack pods while its operator replaces them."""
        has_run = context.action.status.plugin_phase == PluginPhase.RUNNING.wire_name and bool(context.state)
        if has_run or self.cluster.pods.cache.last_error or self._kind.judge(found.status).phase not in _NOT_RUNNING:
            return False
        return all(pod.unscheduled for pod in self._pods(found))

    async def _build(self, context: TaskExecutionContext, pod_template: Json | None) -> Json:
        keys = self.cluster.bucket_keys
        if keys is not None and keys.needs_hooks and keys.serves(context.id.project):
            raise PermanentPluginError(
                "BucketUnreachable",
                f"the pods of a {self.kind} reach only an S3 bucket through Wingbeat; ask the administrator to give "
                f"project {context.id.project} its own credentials for the bucket",
            )
        built = build_job(
            self._kind,
            context,
            self._settings,
            self.cluster.contract,
            name=self._name(context),
            namespace=self._namespace,
            pod_template=pod_template,
            secrets_follow=self._secrets is not None,
            give_bucket_key=self.cluster.give_bucket_key,
        )
        self.cluster.pods.kueue.submit(built.body, context.queue, self._kind.suspend_field)
        if self.cluster.is_confined:
            self._kind.check_confined(built.body["spec"])
        for spec in built.specs:
            refuse_editor(spec, context)
            tolerate_lost_node(spec, self._settings)
            await self._give_secrets(context, spec)
        if refusal := await oversized_pod(self._client, self._namespace, built):
            raise NotYet(refusal)
        for need in built.needs:
            await self._share(need)
        return built.body

    async def _share(self, need: Json) -> None:
        """Have it there before the job. Raises NotYet."""
        assert self.shared is not None
        kind, name = need["kind"], need["metadata"]["name"]
        try:
            await self.shared.ensure(need)
        except BeingDeleted:
            reason = f"waiting for the previous {kind} {name} to terminate"
            raise NotYet(Transition(phase=PluginPhase.QUEUED, reason=reason, check_after=2.0)) from None
        except ApiError as error:
            raise NotYet(self._refused(error, name)) from error

    def _refused(self, error: ApiError, name: str) -> Transition:
        if error.status == 404 and not error.reason:
            raise missing(self._kind) from error
        return super()._refused(error, name)

    def _judge(self, context: TaskExecutionContext, found: JobObject) -> Verdict:
        verdict = self._kind.judge(found.status)
        if found.metadata.deletion_timestamp is not None and not verdict.ended:
            return ended_with(deleted(f"{self.kind} {found.metadata.name}", DELETED))
        if verdict.phase is PluginPhase.QUEUED:  # Suspending a job deletes its pods, and it starts again later.
            self._vital.forget(found.action_uid)
        elif verdict.error is not None and (down := self._down(found)) is not None and is_cause(down):
            return loss(down, self._settings, context.now)
        restarting = verdict.phase is PluginPhase.INITIALIZING and _LOG_SOURCE in (context.state or {})
        verdict = with_pods(verdict, self._pods(found), self._settings, context.now)
        if restarting and verdict.error is None:
            verdict = Verdict(phase=PluginPhase.RUNNING, reason=verdict.reason, recheck=verdict.recheck, logs=True)
        return msgspec.structs.replace(verdict, recheck=min(verdict.recheck or RECHECK_SECONDS, RECHECK_SECONDS))

    async def _transition(
        self, context: TaskExecutionContext, found: JobObject | None, verdict: Verdict, state: Json | None
    ) -> Transition:
        if found is not None and not verdict.ended and not self.cluster.pods.kueue.eviction(found.metadata.uid):
            verdict = await self._lost(context, found) or verdict
        return await super()._transition(context, found, verdict, state)

    async def _lost(self, context: TaskExecutionContext, job: JobObject) -> Verdict | None:
        """The end of a launch that has lost a pod it needs, although its operator reports no end."""
        if runner := self._kind.runner(job.status):
            return await lost(runner, self.cluster, context.now)
        if (down := self._down(job)) is None:
            return None
        # The operator also deletes the pod once the job has ended or is suspended, and the job watch may be behind.
        current = await self._read(job.metadata.name)
        if current is None or self._kind.judge(current.status).phase not in _ACTIVE:
            return None
        return loss(down, self._settings, context.now)

    def _down(self, job: JobObject) -> Pod | None:
        return self._vital.down(job.action_uid, job.metadata.labels.get(LABEL_GENERATION), self._pods(job))

    def _telling(self, found: JobObject) -> Pod | None:
        return telling(self._pods(found))

    def _pods(self, job: JobObject) -> list[Pod]:
        """Those of this launch."""
        launch = _launch(job.metadata.labels)
        return [pod for pod in self.cluster.pods.of(job.action_uid).values() if _launch(pod.metadata.labels) == launch]


def _launch(labels: Mapping[str, str]) -> tuple[str | None, ...]:
    return tuple(labels.get(name) for name in _SAME_LAUNCH)


def missing(kind: Kind) -> PermanentPluginError:
    """Nobody in the cluster knows such jobs."""
    return PermanentPluginError(
        "OperatorMissing",
        f"tasks of type {kind.task_type!r} need {kind.operator}, which is not installed in this cluster: kubectl get "
        f"crd {kind.resource.plural}.{kind.resource.group} finds nothing. Install it (see {kind.guide}) and run the "
        "task again",
    )
