"""What plugins have in common whose launches are objects of a cluster, be it pods or the jobs of an operator.

There is one object for each launch of an attempt. Its name follows from action, attempt and generation, which are
persisted before anything is launched, so a crash at any point is answered by finding the object, never by making a
second one. It counts as this launch's only with the uid of its action, and once it is known with its own.
"""

from __future__ import annotations

import abc
import json
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, Generic, Protocol, TypeVar

import msgspec

from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.execution.credentials import Workload
from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, Resource, Unreachable
from wingbeat.kubernetes.client import STRICT
from wingbeat.plugins.attempt.results import clear, conclude
from wingbeat.plugins.base import BasePlugin
from wingbeat.plugins.common.traceback import SEARCHED_LINES
from wingbeat.plugins.container import data_config
from wingbeat.plugins.pod import withdrawal
from wingbeat.plugins.pod.bucket_keys import Holder, PodKeys
from wingbeat.plugins.pod.build import FINALIZER, LABEL_ATTEMPT, LABEL_GENERATION
from wingbeat.plugins.pod.capacity import PodCapacity
from wingbeat.plugins.pod.classify import Verdict, ended_with
from wingbeat.plugins.pod.credentials import CredentialSecrets, run_holder
from wingbeat.plugins.pod.ending import deleted
from wingbeat.plugins.pod.kueue import LABEL_QUEUE
from wingbeat.plugins.pod.names import pod_name
from wingbeat.plugins.pod.nodes import unreachable, waiting_for
from wingbeat.plugins.pod.owner import NamespaceOwner
from wingbeat.plugins.pod.pods import Metadata, Pod
from wingbeat.plugins.pod.problems import during_outage, template_warnings, with_problem
from wingbeat.plugins.pod.refusals import Backoff, too_large
from wingbeat.plugins.pod.refusals import refused as refused
from wingbeat.plugins.pod.refusals import system_failure as system_failure
from wingbeat.plugins.pod.secrets import give_secrets
from wingbeat.plugins.pod.settings import Json, PodSettings
from wingbeat.plugins.pod.targets import PRIMARY
from wingbeat.plugins.pod.watch import PodWatch
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import ActionId, PluginPhase, PodRecord
from wingbeat.storage import Storage, StorageUnavailable
from wingbeat.storage.protocol import RequestRefused

STATE_VERSION = 1
POD_TEMPLATES = Resource("", "v1", "podtemplates")
RECHECK_SECONDS = 2.0


class Cluster(msgspec.Struct, frozen=True, kw_only=True):
    """What plugins use of a cluster."""

    client: Client
    storage: Storage
    namespace: str
    contract: Contract
    settings: PodSettings
    secrets: ClusterSecrets | None
    """None: a webhook of the cluster has to put them into pods."""
    pods: PodWatch
    credentials: CredentialSecrets
    owner: NamespaceOwner | None = None
    """For pods that would have no owner."""
    capacity: PodCapacity | None = None
    """Without it, pending pods have no limit, and an action that a quota refuses tries again by itself."""
    bucket_keys: PodKeys | None = None
    """Without them, pods have the bucket's credentials from their settings."""
    is_confined: bool = False
    """The namespace is one project's, and nothing that a task asks for may lead out of it."""

    def give_bucket_key(self, spec: Json, id: ActionId, *, pod: str = "") -> None:
        """For a pod with the credential of the run of `id`, or with its own as the reusable `pod`."""
        if self.bucket_keys is not None:
            workload = Workload("pod" if pod else "run", id.org, id.project, id.domain, pod or id.run)
            self.bucket_keys.give(spec, Holder(workload, id.run))

    async def prepare_creation(self, context: TaskExecutionContext, kind: str, body: Json, holder: str = "") -> None:
        """Move the credentials of `body` into a Secret, which lasts as long as the pod `holder`, or else the run.
        Raises NotYet for an object that must not be sent to the API server, now or ever."""
        capacity = self.capacity
        if refusal := too_large(body, kind) or (capacity and await capacity.reserved(context, self.namespace)):
            raise NotYet(refusal)
        try:
            await self.credentials.extract(body, holder or run_holder(context.id), recheck=bool(context.generation))
        except (ApiError, Unreachable) as error:
            raise NotYet(refused(error, "Secret", "for its credentials")) from error


class NotYet(Exception):
    """The object of a launch cannot be made now; the transition says why, and when to look again."""

    def __init__(self, transition: Transition) -> None:
        super().__init__(transition.reason)
        self.transition = transition


class Launched(Protocol):
    @property
    def metadata(self) -> Metadata: ...

    @property
    def action_uid(self) -> str: ...


T = TypeVar("T", bound=Launched)


class KubernetesPlugin(BasePlugin, abc.ABC, Generic[T]):
    """A subclass says which objects there are, how one is made and what its state means."""

    state_version = STATE_VERSION
    kind: str
    """What people call the objects; also the key of the name in the plugin's state."""
    resource: Resource
    create_first = False
    """Whether a first launch skips the read before its creation. `_build` must then have no side effects."""
    withdraws_atomically = False
    """Whether scheduling changes the object itself, so that a conditional deletion proves that it never ran."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._client = cluster.client
        self._storage = cluster.storage
        self._namespace = cluster.namespace
        self._settings = cluster.settings
        self._secrets = cluster.secrets
        self._backoff = Backoff()

    def on_change(self, callback: Callable[[ActionId], None]) -> None:
        """Have `callback` called with each action that has news."""
        self.cluster.pods.on_change(callback)

    def capacities(self, context: TaskExecutionContext, namespace: str = "") -> tuple[Hashable, ...]:
        capacity = self.cluster.capacity
        return capacity.names(context, namespace or self._namespace, self.kind) if capacity else ()

    def finished(self) -> Iterable[T]:
        """The known objects in which nothing runs any more."""
        return ()

    async def discard(self, found: T) -> None:
        """Delete one of those before its action is collected."""
        await self._delete(found)

    # -- what a subclass says ----------------------------------------------------------------------------------------

    def _name(self, context: TaskExecutionContext) -> str:
        """Of the object of this launch."""
        return pod_name(context.action.metadata.name or context.id.object_name, context.attempt, context.generation)

    @abc.abstractmethod
    def _decode(self, data: bytes) -> T: ...

    @abc.abstractmethod
    def _cached(self, name: str) -> T | None:
        """The object as far as it is known without a request."""

    @abc.abstractmethod
    def _known(self, uid: str) -> Mapping[str, T]:
        """The known objects of the action with this uid, by name."""

    @abc.abstractmethod
    def _still_going(self, uid: str) -> str | None:
        """The name of a pod of an earlier launch that has not ended."""

    @abc.abstractmethod
    async def _build(self, context: TaskExecutionContext, pod_template: Json | None) -> Json:
        """The object of this launch. Raises NotYet."""

    @abc.abstractmethod
    def _judge(self, context: TaskExecutionContext, found: T) -> Verdict: ...

    @abc.abstractmethod
    def _telling(self, found: T) -> Pod | None:
        """The pod whose log is the task's."""

    def _departed(self, context: TaskExecutionContext, uid: str) -> tuple[T, Verdict] | None:
        """The last state of an object that is gone, if this engine saw how it ended."""
        return None

    def _is_stale(self, context: TaskExecutionContext, cached: T) -> bool:
        """Whether it is older than what a direct read has already reported."""
        return False

    def _unscheduled(self, context: TaskExecutionContext, found: T) -> bool:
        """Whether no part of it has had a node, so that a pause may withdraw it."""
        return False

    async def _after_withdrawal(self, context: TaskExecutionContext, found: T) -> None:
        """Release what the deleted object holds."""

    def _lost_pod(self, context: TaskExecutionContext) -> Pod | None:
        """A pod of this launch whose node is lost."""
        pods = self.cluster.pods
        lost = (pod for name, pod in pods.of(context.action.metadata.uid).items() if name in pods.lost.pods)
        return next((pod for pod in lost if _generation(pod) == context.generation), None)

    def _problem(self, context: TaskExecutionContext) -> str:
        """What the launch is waiting out, if anything."""
        if not self.cluster.pods.lost.pods or (lost := self._lost_pod(context)) is None:
            return ""
        deleting = lost.metadata.deletion_timestamp is not None
        return waiting_for(lost, self._namespace, self._settings) if deleting else unreachable(lost)

    def _refused(self, error: ApiError, name: str) -> Transition:
        """What it means that the API server did not take the object."""
        return refused(error, self.kind, name)

    # -- one reconcile -----------------------------------------------------------------------------------------------

    async def handle(self, context: TaskExecutionContext) -> Transition:
        """A lost node, or an outage of the API server or the storage, is reported and does not fail the launch."""
        try:
            transition = await self._handle(context)
            transition = await self.cluster.pods.masks.transition(self._namespace, context, transition)
        except RequestRefused:
            raise  # Waiting does not help, so the engine counts a system failure.
        except (Unreachable, StorageUnavailable) as error:
            transition = during_outage(context, error)
        else:
            transition = with_problem(context, transition, self._problem(context))
        if transition.phase is PluginPhase.WAITING_FOR_RESOURCES:
            self.cluster.pods.on_wait(transition.reason)
        return self._observe(context, self._backoff.apply(context.id, context.now, transition))

    def _observe(self, context: TaskExecutionContext, transition: Transition) -> Transition:
        capacity = self.cluster.capacity
        return capacity.observe(context, self._namespace, self.kind, transition) if capacity else transition

    async def _handle(self, context: TaskExecutionContext) -> Transition:
        self.cluster.pods.expect(context.action.metadata.uid, context.id)
        state = context.state or {}
        name = state.get(self.kind) or self._name(context)
        found, withdrawn = self._cached(name), self.cluster.pods.withdrawn
        if found is not None and found.metadata.uid == withdrawn.get(found.action_uid):
            found = None
        if (
            self.create_first
            and found is None
            and not (state or context.paused or context.generation or context.action.status.plugin_state)
        ):
            launch = await self._launch(context)
            # Admission runs before the check for a duplicate, so any refusal may hide an existing object.
            if launch.state or (found := await self._read(name)) is None:
                return launch
        elif found is None or not is_ours(found, context, state) or self._is_stale(context, found):
            found = await self._read(name)  # the cache may be a little behind
        if withdrawal.WITHDRAWING in state:
            if (found := await self._withdraw(context, found, state["uid"])) is None:
                never_ran = self.withdraws_atomically and withdrawn.get(context.action.metadata.uid) == state["uid"]
                return withdrawal.withdrawn(context, f"{self.kind} {name}", never_ran=never_ran)
            state = withdrawal.abandon(state)
        elif not state:
            if found is None:
                return await self._launch(context)
            if not is_ours(found, context, state):
                return self._in_the_way(found, context)
            state = self._state(found)
        elif found is None or found.metadata.uid != state.get("uid"):
            uid = state.get("uid", "")
            last, verdict = self._departed(context, uid) or (None, ended_with(deleted(f"{self.kind} {name}")))
            return await self._transition(context, last, self.cluster.pods.kueue.with_cause(uid, verdict), None)
        if context.paused and self._unscheduled(context, found):
            return withdrawal.intend(state, f"{self.kind} {name}")
        verdict = self._with_kueue(context, found, self._judge(context, found))
        changed = state if state != context.state else None
        transition = await self._transition(context, found, verdict, changed)
        if verdict.provisional and (transition.error is not None or data_config(context.template) is not None):
            wait = Verdict(phase=PluginPhase.RUNNING, reason="its pod is ending", recheck=verdict.recheck, logs=True)
            return await self._transition(context, found, wait, changed)
        return transition

    async def _withdraw(self, context: TaskExecutionContext, found: T | None, uid: str) -> T | None:
        """Returns the object if it was scheduled first. The end of the pause changes nothing, because an earlier
        request to delete it may still arrive."""
        while found is not None and found.metadata.uid == uid:
            if not self._unscheduled(context, found):
                return found
            if await self._request_deletion(found, {}, resourceVersion=found.metadata.resource_version):
                self.cluster.pods.withdrawn[context.action.metadata.uid] = uid
                await self._after_withdrawal(context, found)
                break
            found = await self._read(found.metadata.name)
        return None

    def _with_kueue(self, context: TaskExecutionContext, found: T, verdict: Verdict) -> Verdict:
        pods = self.cluster.pods
        verdict = pods.kueue.review(found, verdict, context.now, self._settings.pod_pending_timeout)
        queue = found.metadata.labels.get(LABEL_QUEUE)
        if queue and "unused quota" in verdict.reason and pods.holds_quota(context.action.parent_id, queue):
            advice = "its parent holds quota of this queue while it waits, so give parents a queue of their own"
            return msgspec.structs.replace(verdict, reason=f"{verdict.reason}; {advice}")
        return verdict

    async def _launch(self, context: TaskExecutionContext) -> Transition:
        if context.paused:
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=context.paused)
        before = self._still_going(context.action.metadata.uid)
        if before is not None:
            return self._wait_for(before)
        context = await self._prepare_launch(context)
        template = await self._pod_template(context.template.metadata.pod_template_name)
        try:
            body = await self._build(context, template)
            await self.cluster.prepare_creation(context, self.kind, body)
        except NotYet as wait:
            return wait.transition
        try:
            made = await self._create(body)
        except ApiError as error:
            return self._refused(error, body["metadata"]["name"])
        except Unreachable as error:
            return refused(error, self.kind, body["metadata"]["name"])
        warnings = template_warnings(context, template, body)
        reason = f"{self.kind} {made.metadata.name} was created"
        return Transition(
            phase=PluginPhase.QUEUED,
            reason=reason,
            reasons=warnings,
            state=self._state(made),
            can_wait=not warnings,
            check_after=self._settings.pod_pending_timeout or None,
        )

    async def _prepare_launch(self, context: TaskExecutionContext) -> TaskExecutionContext:
        """Discard the results of earlier launches and pick up their last checkpoint. Their pods must have ended."""
        if context.generation:
            await clear(self._storage, context)
        if context.refresh_paths is None:
            return context
        return msgspec.structs.replace(context, paths=await context.refresh_paths())

    def _wait_for(self, pod: str) -> Transition:
        """Two launches must not write the same outputs at once."""
        if (lost := self.cluster.pods.lost.pods.get(pod)) is not None:
            reason = waiting_for(lost, self._namespace, self._settings)
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=RECHECK_SECONDS)
        reason = f"waiting for pod {pod} to terminate"
        return Transition(phase=PluginPhase.QUEUED, reason=reason, check_after=RECHECK_SECONDS)

    async def _create(self, body: Json) -> T:
        path = self.resource.path(self._namespace)
        return self._decode(await self._client.request("POST", path, query=STRICT, body=body))

    async def _pod_template(self, name: str) -> Json | None:
        """The cluster's template that the task names, else the one for all; the latter need not exist."""
        wanted = name or self._settings.default_pod_template_name
        if not wanted:
            return None
        try:
            found = json.loads(await self._client.request("GET", POD_TEMPLATES.path(self._namespace, wanted)))
        except ApiError as error:
            if error.status != 404:
                raise
            if not name:
                return None
            raise PermanentPluginError(
                "BadTaskSpecification",
                f"the task uses the pod template {name!r}, which does not exist in namespace {self._namespace}: "
                f"kubectl get podtemplates -n {self._namespace}",
            ) from error
        template: Json = found.get("template") or {}
        return template

    def _in_the_way(self, found: T, context: TaskExecutionContext) -> Transition:
        """An object of that name is there which is not this launch's."""
        name = found.metadata.name
        if found.metadata.deletion_timestamp is not None:
            return Transition(
                phase=PluginPhase.QUEUED,
                reason=f"waiting for the previous {self.kind} {name} to terminate",
                check_after=RECHECK_SECONDS,
            )
        if found.action_uid == context.action.metadata.uid:
            return system_failure("NameTaken", f"{self.kind} {name} belongs to another attempt of this action")
        message = f"{self.kind} {name} already exists and has another owner; delete it"
        return system_failure("NameTaken", message)

    def _state(self, found: T) -> dict[str, Any]:
        return {"v": self.state_version, self.kind: found.metadata.name, "uid": found.metadata.uid}

    # -- the end -----------------------------------------------------------------------------------------------------

    async def _transition(
        self, context: TaskExecutionContext, found: T | None, verdict: Verdict, state: dict[str, Any] | None
    ) -> Transition:
        source = self._telling(found) if found else None
        pod = self.pod_record(source)
        if not verdict.ended:
            return Transition(
                phase=verdict.phase,
                reason=verdict.reason,
                error=verdict.error,
                occurred_at=verdict.occurred_at,
                check_after=verdict.recheck,
                state=state,
                logs_available=verdict.logs,
                pod=pod,
                can_wait=True,
            )
        exit = msgspec.structs.replace(verdict.facts, always_uploads=data_config(context.template) is not None)

        async def log() -> list[str]:
            lines, tail = await self._last_lines(context, source), verdict.tail
            return lines if not tail or tail[-1] in map(str.strip, lines) else [*lines, *tail]

        transition = await conclude(self._storage, context, exit, log)
        return msgspec.structs.replace(transition, logs_available=verdict.logs, pod=pod)

    def pod_record(self, pod: Pod | None) -> PodRecord | None:
        """What is kept of the pod that has the log of an attempt."""
        if pod is None:
            return None
        container = primary_of(pod)
        ids = (each.container_id for each in pod.status.container_statuses if each.name == container)
        metadata = pod.metadata
        return PodRecord(
            namespace=self._namespace,
            name=metadata.name,
            uid=metadata.uid,
            container=container,
            container_id=next(ids, "").rpartition("://")[2],
            created_at=metadata.creation_timestamp,
            node=pod.spec.node_name,
            requests=next((each.resources.requests for each in pod.spec.containers if each.name == container), None),
        )

    # -- calls -------------------------------------------------------------------------------------------------------

    async def _read(self, name: str) -> T | None:
        try:
            return self._decode(await self._client.request("GET", self.resource.path(self._namespace, name)))
        except ApiError as error:
            if error.status == 404:
                return None
            raise

    async def _of(self, context: TaskExecutionContext) -> list[T]:
        """The objects of this launch and of those before that are known, and the one of this launch even if it is not
        known yet."""
        self.cluster.pods.expect(context.action.metadata.uid, context.id)
        known = self._known(context.action.metadata.uid)
        found = {name: one for name, one in known.items() if _generation(one) <= context.generation}
        name = (context.state or {}).get(self.kind) or self._name(context)
        if name not in found:
            one = await self._read(name)
            if one is not None and one.action_uid == context.action.metadata.uid:
                found[name] = one
        return list(found.values())

    def _deletion(self, found: T) -> Json:
        """Options for the deletion of an object."""
        return {}

    async def _delete(self, found: T) -> None:
        await self.cluster.pods.before_delete(found)
        await self._request_deletion(found, self._deletion(found))

    async def _request_deletion(self, found: T, options: Json, **preconditions: str) -> bool:
        """False if it is gone, or a precondition has failed."""
        body = {"preconditions": {"uid": found.metadata.uid, **preconditions}, "propagationPolicy": "Background"}
        body |= options
        try:
            await self._client.request("DELETE", self.resource.path(self._namespace, found.metadata.name), body=body)
        except ApiError as error:
            if error.status not in (404, 409):
                raise
            return False
        return True

    async def _give_secrets(self, context: TaskExecutionContext, spec: Json) -> None:
        """Have a pod with this `spec` see what the task asks for, unless a webhook does it."""
        if self._secrets is not None:
            asked, id = context.template.security_context.secrets, context.id
            await give_secrets(spec, asked, self._secrets, project=id.project, domain=id.domain)

    async def _last_lines(self, context: TaskExecutionContext, pod: Pod | None) -> list[str]:
        """Of the log of the task's container; none where they cannot be had."""
        return await self.cluster.pods.last_lines(pod, primary_of(pod), SEARCHED_LINES) if pod else []


def is_ours(found: Launched, context: TaskExecutionContext, state: Mapping[str, Any]) -> bool:
    """Whether the object is that of this launch."""
    if state.get("uid"):
        return bool(found.metadata.uid == state["uid"])
    labels = found.metadata.labels
    generation = labels.get(LABEL_GENERATION)  # objects of Flyte's executor have none
    return (
        found.action_uid == context.action.metadata.uid
        and labels.get(LABEL_ATTEMPT) == str(context.attempt)
        and generation in (None, str(context.generation))
        and (found.metadata.deletion_timestamp is None or FINALIZER in found.metadata.finalizers)
    )


def _generation(found: Launched) -> int:
    """Which launch of its action it is; objects of Flyte's executor do not say."""
    told = found.metadata.labels.get(LABEL_GENERATION, "")
    return int(told) if told.isdecimal() else 0


def primary_of(pod: Pod) -> str:
    """The container whose end is the task's."""
    if named := pod.metadata.annotations.get(PRIMARY):
        return named
    names = [container.name for container in pod.status.container_statuses]
    return names[0] if len(names) == 1 else pod.metadata.name
