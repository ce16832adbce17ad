"""The pods of all reusable environments: made, found again by whoever leads next, ended when they are idle.

What is in a pod is known from the pod itself, over a connection to it; that it has ended, from the API server alone. So
an action is never launched elsewhere because its pod does not answer.
"""

from __future__ import annotations

import asyncio
import base64
import datetime as dt
import hashlib
import hmac
import json
import re
import secrets
import time
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import structlog

from wingbeat.concurrency.supervisor import supervise
from wingbeat.execution import TaskExecutionContext
from wingbeat.kubernetes import ApiError, Resource, Unreachable
from wingbeat.kubernetes.client import MERGE, STRICT
from wingbeat.plugins.pod import Cluster, Pod, Verdict, classify, legal_name, primary_of, refused
from wingbeat.plugins.pod.classify import ended_with, last_verdict
from wingbeat.plugins.pod.ending import deleted
from wingbeat.plugins.pod.nodes import node_lost, unreachable
from wingbeat.plugins.pod.pods import LABEL_POOL
from wingbeat.plugins.pod.refusals import already_exists
from wingbeat.plugins.pod.watch import PODS
from wingbeat.plugins.protocol import Transition
from wingbeat.plugins.reusable.connection import Connection
from wingbeat.plugins.reusable.pool import Pool
from wingbeat.plugins.reusable.warm import WarmProcesses
from wingbeat.plugins.shared_pods.build import (
    ANNOTATION_ENDING,
    PORT,
    SOURCE,
    Json,
    digest,
    shared_pod,
    told_policy,
)
from wingbeat.resources import ActionId, ErrorKind, PluginPhase
from wingbeat.scheduling.queues import configured_name
from wingbeat.sdk.reusable.server import UNABLE, notice_silence

SECRETS = Resource("", "v1", "secrets")
SECRET = "wingbeat-workers"
"""Of the keys with which the engine shows its pods who it is."""
DIAL_SECONDS = 5.0
RETRY_SECONDS = 0.1
UNREACHABLE_SECONDS = 60.0
"""A pod that runs for so long, while this engine calls it in vain, cannot be reached from here."""
GRACE_SECONDS = 5
"""For an action to let itself be cancelled before its pod is deleted, and again to clean up after the SIGTERM."""
RETIRE_SECONDS = 30.0
RECHECK_SECONDS = 30.0
_CANNOT_START = ("StartError", "ContainerCannotRun")
_CANNOT_RUN = (UNABLE, 126, 127, 128)

log = structlog.get_logger("wingbeat.reusable")


class End(msgspec.Struct, frozen=True):
    """How a pod ended under an action, or before it could take one."""

    verdict: Verdict
    pod: Pod | None
    company: int
    """How many actions were in it."""
    ours: bool = False
    """The engine ended it, for another action."""
    started: frozenset[str] = frozenset()
    """The tokens of the actions that it is known to have started."""


class PodWorkers(WarmProcesses[End]):
    """By the names of the pods. `run` has to run beside the engine, and so has the watch of pods."""

    def __init__(
        self,
        cluster: Cluster,
        *,
        build: Callable[[TaskExecutionContext], Awaitable[Json]],
        delete: Callable[[Pod], Awaitable[None]],
        end_side_cars: Callable[[Pod], Awaitable[None]],
    ) -> None:
        """`build` makes the pod that an action would have for itself. Raises NotYet."""
        super().__init__()
        self.pods: dict[str, Pod] = {}
        """All that are there, also those that have ended and stay with their logs."""
        self.unable: dict[str, str] = {}
        """Pools whose actions get a pod each, and why."""
        self.keep = 3600.0
        """Seconds that a pod stays after its end."""
        self.has_children: Callable[[ActionId], bool] = lambda id: False
        """Whether an action waits for others, for a composition that does not call `use`."""
        self._cluster = cluster
        self._build = build
        self._delete = delete
        self._end_side_cars = end_side_cars
        self._ending: dict[str, set[str]] = {}
        """By pod: the actions for which it was deleted, while it may still run them."""
        self._deleted: set[str] = set()
        self._secret = b""
        self._same = (digest(cluster.settings, cluster.contract), digest(SOURCE))
        cluster.pods.on_shared(self._changed)

    def begin_sweep(self, grace: float) -> None:
        self._spawn(self.sweep((), grace))

    def on_change(self, callback: Callable[[ActionId], None]) -> None:
        self._requeue = callback

    async def run(self) -> None:
        """Look after the pods until cancelled."""
        try:
            await supervise("shared pods", self._reconcile_forever)
        finally:
            await self.close()

    # -- pods --------------------------------------------------------------------------------------------------------

    def _key(self, context: TaskExecutionContext) -> str:
        """Another one also after a change of the settings or of the worker: those that run then end when they are
        idle."""
        action = context.action.spec
        account = context.template.security_context.run_as.k8s_service_account
        queues = self._cluster.pods.kueue.queues
        kueue = queues.get(configured_name(context.queue, queues), ())
        return digest(super()._key(context), action.interruptible, account, *self._same, *kueue)

    def _is_waiting(self, id: ActionId) -> bool:
        return super()._is_waiting(id) or self.has_children(id)

    def _full(self, pool: Pool) -> str:
        return pool.reason().replace("processes", "pods").replace("process", "pod")

    def gives_up(self, context: TaskExecutionContext) -> bool:
        """Whether the action gets a pod of its own, since none can be shared."""
        return self._key(context) in self.unable

    async def grow(self, context: TaskExecutionContext, pool: Pool) -> Transition | None:
        """Make what the policy wants for those that wait. Returns why not, if so. Raises NotYet and
        PermanentPluginError."""
        while self.lacking(pool):  # others come and go meanwhile
            key = self._key(context)
            environment = re.sub("[^a-z0-9]+", "-", pool.policy.name.lower()).strip("-")[:40] or "reusable"
            name = legal_name(f"{environment}-{key[:8]}-{secrets.token_hex(3)}")
            self._know(pool, name)
            try:
                body = shared_pod(
                    await self._build(context),
                    context,
                    name=name,
                    pool=key,
                    policy=pool.policy,
                    key_digest=hashlib.sha256(await self._show(name)).hexdigest(),
                    contract=self._cluster.contract,
                )
                self._cluster.give_bucket_key(body["spec"], context.id, pod=name)
                await self._cluster.prepare_creation(context, "pod", body, holder=name)
                if self._cluster.owner is not None:
                    await self._cluster.owner.adopt(body)
                await self._cluster.client.request("POST", PODS.path(self._cluster.namespace), query=STRICT, body=body)
            except (ApiError, Unreachable) as error:
                await self._drop(pool, name)
                return refused(error, "pod", name)
            except BaseException:
                # If it was made all the same, the watch tells of it.
                await self._drop(pool, name)
                raise
            log.info("pod created", environment=pool.policy.name, pod=name, pods=len(pool.replicas))
        return None

    def reason(self, pool: Pool, now: dt.datetime) -> Transition:
        """Why nothing of a pool can take an action yet. A pod that can never start fails all that wait for it."""
        for name, replica in pool.replicas.items():
            if replica.ready:
                continue
            pod = self.pods.get(name)
            if pod is None:
                return _waits(f"pod {name} was created")
            if node_lost(pod):
                return _waits(unreachable(pod))
            if pod.metadata.deletion_timestamp is not None or name in self._deleted:
                continue
            verdict = classify(pod, primary_of(pod), self._cluster.settings, now)
            verdict = self._cluster.pods.kueue.review(pod, verdict, now, self._cluster.settings.pod_pending_timeout)
            if verdict.error is not None:
                self._fail(pool, End(verdict=verdict, pod=pod, company=1))
                self._deleted.add(name)
                self._spawn(self._remove(pod))
                return msgspec.structs.replace(_waits(verdict.error.message), again=True)
            if verdict.phase is PluginPhase.RUNNING:
                return _waits(f"pod {name} of the reusable environment {pool.policy.name} is starting")
            return msgspec.structs.replace(_waits(verdict.reason), check_after=verdict.recheck or RECHECK_SECONDS)
        return _waits(self._full(pool))

    def _review(self, pool: Pool) -> None:
        """No action watches a pod that is starting, since they wait in the budget."""
        if pool.is_starting() and (self._places[pool].queued() or pool.admitted):
            self.explain(pool, self.reason(pool, dt.datetime.now(dt.UTC)).reason)

    async def _drop(self, pool: Pool, name: str) -> None:
        pool.replicas.pop(name, None)
        self._offer(pool)
        connection = self.connections.pop(name, None)
        if connection is not None:
            await connection.close()

    async def _remove(self, pod: Pod) -> None:
        self._deleted.add(pod.metadata.name)
        try:
            await self._delete(pod)
        except (ApiError, Unreachable) as error:
            log.warning("could not delete a pod", pod=pod.metadata.name, error=str(error))
            self._deleted.discard(pod.metadata.name)

    async def _withdraw(self, pod: Pod) -> None:
        """Delete it, unless the scheduler was first."""
        name, version = pod.metadata.name, pod.metadata.resource_version
        body = {"preconditions": {"uid": pod.metadata.uid, "resourceVersion": version}}
        self._deleted.add(name)
        try:
            await self._cluster.client.request("DELETE", PODS.path(self._cluster.namespace, name), body=body)
        except (ApiError, Unreachable) as error:
            log.info("could not withdraw a pod", pod=name, error=str(error))
            self._deleted.discard(name)

    async def cancel(self, token: str, name: str, grace: float) -> None:
        if token not in self._ending.get(name, ()):
            await super().cancel(token, name, grace)

    async def end(self, name: str, token: str) -> None:
        """Not over when this returns: see `still_in`."""
        pod = self.pods.get(name)
        if pod is None:
            return
        tokens = self._ending.setdefault(name, set())
        tokens.add(token)
        self._retired(name)
        path = PODS.path(self._cluster.namespace, name)
        body = {"metadata": {"annotations": {ANNOTATION_ENDING: ",".join(sorted(tokens))}}}
        try:
            # Whoever leads next has to know of it.
            await self._cluster.client.request("PATCH", path, body=body, content_type=MERGE)
            await self._cluster.pods.before_delete(pod)
            await self._cluster.client.request("DELETE", path, body={"gracePeriodSeconds": GRACE_SECONDS})
        except ApiError as error:
            if error.status != 404:
                raise

    def _retired(self, name: str) -> None:
        for pool in self.pools.values():
            if name in pool.replicas:
                pool.replicas[name].ready = False
                self._offer(pool)

    def still_in(self, uid: str) -> str:
        """The pod that may still run an earlier attempt of the action with this uid, though it has to end."""
        mark = uid.replace("-", "")[:12]
        found = (name for name, tokens in self._ending.items() if any(token.endswith(mark) for token in tokens))
        return next(found, "")

    async def retire(self, name: str) -> None:
        """It ends by itself, and stays with its logs."""
        if (connection := self.connections.get(name)) is not None:
            connection.send("end")
            await asyncio.sleep(RETIRE_SECONDS)
        if name in self.connections and name in self.pods:
            await self._remove(self.pods[name])

    # -- news --------------------------------------------------------------------------------------------------------

    def _changed(self, old: Pod | None, new: Pod | None) -> None:
        """The watch tells of a pod."""
        pod = new or old
        assert pod is not None
        name = pod.metadata.name
        if new is None:
            self.pods.pop(name, None)
        else:
            self.pods[name] = new
        if new is None or new.ended(primary_of(new)):
            self._ending.pop(name, None)
            if name in self.connections:
                ours = name in self._deleted or ANNOTATION_ENDING in pod.metadata.annotations
                self._spawn(self._over(pod, gone=new is None, ours=ours))
            if new is None:
                self._deleted.discard(name)
            return
        if tokens := pod.metadata.annotations.get(ANNOTATION_ENDING):
            self._ending.setdefault(name, set()).update(tokens.split(","))
        if name not in self.connections:
            self._know(self._pool(pod.metadata.labels[LABEL_POOL], told_policy(pod)), name)
        if pod.metadata.deletion_timestamp is not None:
            self._retired(name)
        pool = self._of(name)
        if node_lost(pod) != (old is not None and node_lost(old)):
            self._node_changed(pool, pod)
        if not pool.replicas[name].ready:
            self._review(pool)

    def _node_changed(self, pool: Pool, pod: Pod) -> None:
        """A pod on a lost node takes no new actions, unless it still answers. Its actions report the change."""
        name = pod.metadata.name
        if node_lost(pod) and not self.connections[name].ready.is_set():
            self._retired(name)
        for token in pool.replicas[name].runs:
            self._tell(token)

    def _of(self, name: str) -> Pool:
        return next(pool for pool in self.pools.values() if name in pool.replicas)

    async def _over(self, pod: Pod, *, gone: bool, ours: bool) -> None:
        name = pod.metadata.name
        connection = self.connections.get(name)
        if connection is None:
            return
        end = msgspec.structs.replace(self.how(pod, gone=gone, ours=ours), started=frozenset(connection.runs))
        pool, left = self._ended(name, lambda company: msgspec.structs.replace(end, company=company))
        if not connection.greeted and not ours and not gone:
            if why := _unable(pod):
                self._give_up(pod.metadata.labels[LABEL_POOL], pool, f"its image does not support reuse: {why}")
            elif (error := end.verdict.error) and (error.kind == ErrorKind.USER or end.verdict.init_container):
                self._fail(pool, end)
        await self._drop(pool, name)
        if not gone and not pod.finished and not pod.all_ended:
            await self._end_side_cars(pod)
        self._after_end(pool, left)

    def how(self, pod: Pod | None, *, gone: bool = False, ours: bool = False) -> End:
        """How a pod ended. It may have had as many actions as it had room for."""
        if pod is None:
            return End(verdict=ended_with(deleted("the pod of this action")), pod=None, company=2, ours=ours)
        if not gone:
            verdict = classify(pod, primary_of(pod), self._cluster.settings, dt.datetime.now(dt.UTC))
        elif pod.finished or pod.metadata.deletion_timestamp is not None:
            verdict = last_verdict(pod, primary_of(pod))
        else:
            verdict = ended_with(deleted(f"pod {pod.metadata.name}"))
        if verdict.ended:
            verdict = self._cluster.pods.kueue.with_cause(pod.metadata.uid, verdict)
        ours = ours or ANNOTATION_ENDING in pod.metadata.annotations
        return End(verdict=verdict, pod=pod, company=told_policy(pod).concurrency, ours=ours)

    def _give_up(self, key: str, pool: Pool, why: str) -> None:
        log.warning("falling back to one pod per action", environment=pool.policy.name, why=why)
        self.unable[key] = why
        self._places[pool].close()
        self._offer(pool)
        for token in pool.admitted:
            self._tell(token)

    def _reconcile(self) -> None:
        for pool in self.pools.values():
            self._review(pool)
        now = dt.datetime.now(dt.UTC)
        for name, pod in list(self.pods.items()):
            if name in self._deleted:
                continue
            state = next((each.state for each in pod.status.container_statuses if each.name == primary_of(pod)), None)
            ended, running = (state.terminated, state.running) if state is not None else (None, None)
            connection = self.connections.get(name)
            if pod.ended(primary_of(pod)):
                # Those that a node evicts say nothing of their containers.
                if _older((ended.finished_at if ended else None) or pod.metadata.creation_timestamp, self.keep, now):
                    self._spawn(self._remove(pod))
            elif pod.unscheduled and connection is not None and self.is_paused(self._of(name)):
                self._spawn(self._withdraw(pod))
            elif (
                connection is not None
                and not node_lost(pod)
                and not connection.greeted
                and not connection.open
                and time.monotonic() - connection.since > UNREACHABLE_SECONDS
                and running is not None
                and _older(running.started_at, UNREACHABLE_SECONDS, now)
            ):
                why = (
                    f"this engine cannot reach port {PORT} of {pod.status.pod_ip}, where pod {name} should be listening"
                )
                self._give_up(pod.metadata.labels[LABEL_POOL], self._of(name), why)
                self._spawn(self._remove(pod))

    # -- connections -------------------------------------------------------------------------------------------------

    def _connect(self, pool: Pool, name: str) -> Connection:
        def ready() -> None:
            self._ready(pool, name)
            pod = self.pods.get(name)
            if name in self._ending or (pod is not None and pod.metadata.deletion_timestamp is not None):
                self._retired(name)

        return Connection(
            name,
            lambda: self._dial(name),
            lambda run: self._heard(pool, name, run),
            ready,
            again=True,
            retry=RETRY_SECONDS,
        )

    async def _dial(self, name: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        pod = self.pods.get(name)
        if pod is None or not pod.status.pod_ip:
            raise ConnectionError(f"pod {name} has no IP address yet")
        try:
            key = await self._show(name)
        except (ApiError, Unreachable) as error:
            raise ConnectionError(f"the key of pod {name} cannot be read now: {error}") from error
        async with asyncio.timeout(DIAL_SECONDS):
            reader, writer = await asyncio.open_connection(pod.status.pod_ip, PORT, limit=1 << 26)
        notice_silence(writer)
        writer.write(key + b"\n")
        return reader, writer

    async def _show(self, name: str) -> bytes:
        """What the engine, whichever replica leads, shows to this pod."""
        if not self._secret:
            self._secret = await self._shared_secret()
        return hmac.digest(self._secret, name.encode(), "sha256").hex().encode()

    async def _shared_secret(self) -> bytes:
        client, namespace = self._cluster.client, self._cluster.namespace
        while True:
            try:
                found = json.loads(await client.request("GET", SECRETS.path(namespace, SECRET)))
                return base64.b64decode(found["data"]["key"])
            except ApiError as error:
                if error.status != 404:
                    raise
            key = base64.b64encode(secrets.token_bytes(32)).decode()
            body: dict[str, Any] = {"metadata": {"name": SECRET}, "data": {"key": key}}
            try:
                await client.request("POST", SECRETS.path(namespace), body=body)
            except ApiError as error:
                if not already_exists(error):  # another replica was faster
                    raise


def _waits(reason: str) -> Transition:
    return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=RECHECK_SECONDS)


def _older(at: dt.datetime | None, seconds: float, now: dt.datetime) -> bool:
    return at is not None and (now - at).total_seconds() > seconds


def _unable(pod: Pod) -> str:
    """Why the image of a pod that never answered cannot be a worker; empty where that is not the reason."""
    container = next((each for each in pod.status.container_statuses if each.name == primary_of(pod)), None)
    ended = container.ended if container is not None else None
    if ended is None or (ended.exit_code not in _CANNOT_RUN and ended.reason not in _CANNOT_START):
        return ""
    return ended.message.strip() or f"exit code {ended.exit_code}"
