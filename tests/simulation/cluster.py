"""A back end with a pending list and a quota: the real pod plugin, against a simulated API server and scheduler."""

from __future__ import annotations

import asyncio
import contextvars
import datetime as dt
import json
import random
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from typing import TYPE_CHECKING, Any

import msgspec
from tests.simulation.faults import Faults
from tests.simulation.launches import Process

from wingbeat.engine import read_state
from wingbeat.execution import TaskExecutionContext
from wingbeat.kubernetes import ApiError, Unreachable
from wingbeat.plugins import Transition
from wingbeat.plugins.pod import LABEL_ACTION, LABEL_ATTEMPT, LABEL_GENERATION, Pod, PodPlugin, Verdict
from wingbeat.plugins.pod.build import FINALIZER
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.pod.targets import PRIMARY
from wingbeat.resources import PluginPhase

if TYPE_CHECKING:
    from tests.simulation.world import Machine

NAMESPACE = "flyte"


class _Object(msgspec.Struct):
    body: Json
    process: Process
    cpus: int

    @property
    def finished(self) -> bool:
        return self.body["status"]["phase"] in ("Succeeded", "Failed")

    @property
    def bound(self) -> bool:
        return "nodeName" in self.body["spec"]

    @property
    def pending(self) -> bool:
        return not self.bound and "deletionTimestamp" not in self.body["metadata"]

    @property
    def held(self) -> bool:
        return FINALIZER in self.body["metadata"]["finalizers"]


class ApiServer:
    """The pods of one namespace, which outlive servers. It has the two methods of `Client` that the plugin calls.

    Only leaves request CPUs, so parents cannot fill the nodes or the quota. As in Kubernetes, the quota is charged when
    a pod is created, and refunded a moment after it has ended. A deleted pod stays while it has the finalizer.
    """

    def __init__(self, seed: int, machine: Machine, faults: Faults, now: Callable[[], dt.datetime]) -> None:
        self._random = dice = random.Random(f"cluster {seed}")
        self._collector = random.Random(f"collector {seed}")
        self._machine, self._faults, self._now = machine, faults, now
        self._quota, self._nodes = dice.choice(((2, 100), (3, 100), (3, 2), (100, 2)))
        self._charged = 0
        self.finalizers = seed % 16 != 4
        """Otherwise as with `inject-finalizer: false`, and then nobody else deletes pods."""
        self._pods: dict[str, _Object] = {}
        self._changes: list[bytes] = []
        self._changed = asyncio.Event()
        self.built: dict[str, TaskExecutionContext] = {}
        """By the name of the pod, what it was last built from."""

    async def request(self, method: str, path: str, *, query: Any = None, body: Any = None, **_: Any) -> bytes:
        if path == f"/api/v1/namespaces/{NAMESPACE}":
            return b'{"metadata": {}}'
        kind, _, name = path.removeprefix(f"/api/v1/namespaces/{NAMESPACE}/").partition("/")

        async def respond() -> Json:
            if method == "POST":
                return await self._create(body)
            if not name:
                items = [each.body for each in self._pods.values() if kind == "pods"]
                return {"metadata": {"resourceVersion": str(len(self._changes))}, "items": items}
            if name not in self._pods:
                raise ApiError(404, "NotFound", f"pod {name} not found")
            if method == "PATCH":
                return await self._release(self._pods[name], body["metadata"]["uid"])
            return self._pods[name].body if method == "GET" else self._delete(self._pods[name], body["preconditions"])

        async def encoded() -> bytes:
            return msgspec.json.encode(await respond())

        def what() -> str:
            return f"{method} {kind} {name or (body and body['metadata']['name'])}"

        return await self._faults.call(what, encoded, Unreachable)

    async def lines(self, path: str, query: Mapping[str, str], *, silence: float) -> AsyncIterator[bytes]:
        seen = int(query["resourceVersion"])
        while True:
            while seen == len(self._changes):
                await self._changed.wait()
            if self._faults.happens("late"):
                await asyncio.sleep(5)
            if self._faults.happens("lost answer"):
                raise Unreachable("simulated: the watch was cut")
            yield self._changes[seen]
            seen += 1

    async def compete(self) -> None:
        """In rough times, pods of others take what is left of the quota, and return it bit by bit."""
        while self._faults.enabled:
            taken = self._quota - self._charged
            self._charged += taken
            for part in (min(taken, 1), max(taken - 1, 0)):
                await asyncio.sleep(self._random.choice((20.0, 100.0)))
                self._charged -= part
            await asyncio.sleep(self._random.choice((20.0, 100.0)))

    async def collect(self) -> None:
        """In rough times, somebody deletes finished pods, whether or not a server has seen them."""
        dice = self._collector
        while self._faults.enabled and self.finalizers:
            await asyncio.sleep(dice.choice((5.0, 60.0)))
            for pod in [each for each in self._pods.values() if each.finished and dice.random() < 0.5]:
                if not pod.held:
                    await self._check_recorded(pod)
                if self._pods.get(pod.body["metadata"]["name"]) is pod:
                    self._delete(pod, {})

    def held(self) -> Iterator[str]:
        return (f"the finalizer of {name}" for name, pod in self._pods.items() if pod.held)

    async def _release(self, pod: _Object, uid: str) -> Json:
        if uid != pod.body["metadata"]["uid"]:
            raise ApiError(409, "Conflict", "the precondition failed")
        if pod.held:
            pod.body["metadata"]["finalizers"] = []
            self._update(pod)
            await self._check_recorded(pod)
        return pod.body

    async def _check_recorded(self, pod: _Object) -> None:
        process, generation = pod.process, int(pod.body["metadata"]["labels"][LABEL_GENERATION])
        stored = await self._machine.persisted(process.action)
        is_open = stored and not (stored.terminal or stored.deleting) and read_state(stored).generation == generation
        self._machine.witness.must(not (pod.bound and is_open), "{} may go before its end is stored", process.token)

    def process_of(self, pod: Pod) -> Process:
        return self._machine.processes[pod.metadata.annotations["token"]]

    def saw_running(self, pod: Pod) -> None:
        """A watch that lags makes a launch seem to last longer than it did, which counts as progress too."""
        self._machine.saw_running(self.process_of(pod))

    def check_withdrawn(self, pod: Pod) -> None:
        token = pod.metadata.annotations["token"]
        self._machine.witness.must(token not in self._machine.processes, "{} was withdrawn from its node", token)

    def on_process(self, process: Process) -> None:
        """What a kubelet does."""
        pod = next((each for each in self._pods.values() if each.process is process), None)
        if pod is None or pod.finished or (process.live and not process.started_at):
            return
        state = {"running": {"startedAt": process.started_at}} if process.live else {"terminated": {}}
        phase = "Running" if process.live else "Succeeded"
        pod.body["status"] |= {"phase": phase, "containerStatuses": [{"name": "task", "state": state}]}
        self._update(pod)
        if pod.finished:
            self._refund(pod)

    async def _create(self, body: Json) -> Json:
        metadata, limits = body["metadata"], self._machine.limits
        context = self.built[name := metadata["name"]]
        cpus = limits.cpus(context.id)
        if cpus and self._charged + cpus > self._quota:
            limits.refused(context.id)
            amounts = f"requested: requests.cpu={cpus}, used: requests.cpu={self._charged}, limited: requests.cpu="
            raise ApiError(403, "Forbidden", f'pods "{name}" is forbidden: exceeded quota: q, {amounts}{self._quota}')
        if name in self._pods:
            raise ApiError(409, "AlreadyExists", f"pod {name} already exists")
        must, token = self._machine.witness.must, metadata["annotations"]["token"]
        must(not context.paused, "{} was submitted in a pause", token)
        must(token not in self._machine.processes, "{} was created again, although it may have run", token)
        limits.check_order(context, (each.process.action for each in self._pods.values() if each.pending))
        await self._machine.launch(context, token, named=True, start=False)
        metadata |= {"uid": f"pod-{len(self._changes)}", "creationTimestamp": self._now()}
        pod = _Object({**body, "status": {"phase": "Pending"}}, self._machine.processes[token], cpus)
        self._pods[name] = pod
        self._charged += cpus
        self._publish(pod, "ADDED")
        _spawn(self._schedule(pod))
        return pod.body

    def _delete(self, pod: _Object, preconditions: Mapping[str, str]) -> Json:
        metadata = pod.body["metadata"]
        if pod.pending and self._random.random() < 0.3:  # The scheduler is a moment ahead.
            self._try_to_bind(pod)
        if any(metadata[field] != value for field, value in preconditions.items()):
            raise ApiError(409, "Conflict", "the precondition failed")
        if "deletionTimestamp" in metadata:
            return pod.body
        metadata["deletionTimestamp"] = self._now()
        if not pod.bound:
            del self._machine.processes[pod.process.token]
            self._refund(pod)
        elif not pod.finished:
            pod.process.terminating = True
            _spawn(self._machine.kill(pod.process.token))
        self._update(pod)
        return pod.body

    def _update(self, pod: _Object) -> None:
        goes = "deletionTimestamp" in pod.body["metadata"] and not pod.held and (pod.finished or not pod.bound)
        self._publish(pod, "DELETED" if goes else "MODIFIED")

    async def _schedule(self, pod: _Object) -> None:
        await asyncio.sleep(self._random.choice((0.0, 0.01, 1.0)))
        while self._pods.get(pod.body["metadata"]["name"]) is pod and pod.pending:
            self._try_to_bind(pod)
            await asyncio.sleep(self._random.choice((1.0, 15.0, 90.0)))

    def _try_to_bind(self, pod: _Object) -> None:
        used = sum(each.cpus for each in self._pods.values() if each.bound and not each.finished)
        fits = used + pod.cpus <= self._nodes and self._random.random() < 0.7
        conditions = [{"type": "PodScheduled", "status": str(fits)}]
        if fits:
            pod.body["spec"]["nodeName"] = "node"
        if conditions != pod.body["status"].get("conditions"):
            pod.body["status"]["conditions"] = conditions
            self._publish(pod, "MODIFIED")
        if fits:
            self._machine.checkpoints.maybe_save(self.built[pod.body["metadata"]["name"]].paths.checkpoint)
            self._machine.launcher.launch(pod.process)
            self._machine.limits.check_start(pod.process.action)

    def _refund(self, pod: _Object) -> None:
        def refund() -> None:
            self._charged -= pod.cpus

        delay = self._random.choice((0.0, 0.01, 2.0))
        asyncio.get_running_loop().call_later(delay, refund, context=contextvars.Context())

    def _publish(self, pod: _Object, type: str) -> None:
        pod.body["metadata"]["resourceVersion"] = str(len(self._changes) + 1)
        self._changes.append(json.dumps({"type": type, "object": pod.body}, default=dt.datetime.isoformat).encode())
        if type == "DELETED":
            del self._pods[pod.body["metadata"]["name"]]
        self._changed.set()
        self._changed.clear()


def _spawn(work: Coroutine[Any, Any, None]) -> None:
    """Outside of the server that made the request. The witness has any violation."""
    task = asyncio.get_running_loop().create_task(work, context=contextvars.Context())
    task.add_done_callback(lambda done: done.cancelled() or done.exception())


class ClusterPlugin(PodPlugin):
    """Only the pod's body and the reading of its result are simulated."""

    def __init__(self, server: ApiServer, storage: Any, result: Callable[..., Transition], **options: Any) -> None:
        """`result` makes the transition of a process that has ended."""
        super().__init__(server, storage, namespace=NAMESPACE, contract=None, **options)  # type: ignore[arg-type]
        self._server, self._result = server, result

    async def _build(self, context: TaskExecutionContext, pod_template: Json | None) -> Json:
        self._server.built[name := self._name(context)] = context
        id, uid = context.id, context.action.metadata.uid
        labels = {LABEL_ACTION: uid, LABEL_ATTEMPT: str(context.attempt), LABEL_GENERATION: str(context.generation)}
        annotations = {PRIMARY: "task", "token": f"{id.run}.{id.action}.{context.attempt}.{context.generation}.{uid}"}
        metadata = {"name": name, "labels": labels, "annotations": annotations}
        metadata["finalizers"] = [FINALIZER] * self._server.finalizers
        return {"metadata": metadata, "spec": {}}

    async def _after_withdrawal(self, context: TaskExecutionContext, found: Pod) -> None:
        self._server.check_withdrawn(found)
        await super()._after_withdrawal(context, found)

    async def _transition(
        self, context: TaskExecutionContext, found: Pod | None, verdict: Verdict, state: Json | None
    ) -> Transition:
        if found is not None and found.finished:
            return self._result(context, self._server.process_of(found))
        if found is not None and verdict.phase is PluginPhase.RUNNING:
            self._server.saw_running(found)
        return await super()._transition(context, found, verdict, state)
