"""An engine on a real API server, with the test in the place of scheduler and kubelet."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from flyteidl2.core import tasks_pb2
from google.protobuf.json_format import MessageToDict
from tests.support.databases import migrated

from wingbeat.database import Database, Records, open_database
from wingbeat.engine import Controller, Policy
from wingbeat.engine.admission import Backend
from wingbeat.execution import Contract
from wingbeat.kubernetes import ApiError, Client, load_credentials
from wingbeat.plugins import PluginRegistry
from wingbeat.plugins.operators import KINDS, OperatorPlugin
from wingbeat.plugins.pod import PodPlugin, PodSettings
from wingbeat.plugins.pod.capacity import PodCapacity
from wingbeat.plugins.pod.owner import NamespaceOwner
from wingbeat.resources import ActionId, ActionPhase, ActionRecord, OwnerReference, RunId, TaskAction, TaskActionSpec
from wingbeat.resources.taskaction import ANNOTATION_QUEUE, ANNOTATION_RUN_LIMIT, FINALIZER
from wingbeat.scheduling.budget import Budget, Capacity
from wingbeat.scheduling.pauses import Pause
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.server.kubernetes.finalizers import PodFinalizers
from wingbeat.server.kubernetes.leftovers import Leftovers
from wingbeat.server.wiring import context_builder
from wingbeat.storage import Storage, open_storage
from wingbeat.stores.kubernetes import KubernetesStore, RecordReceiver

from .installations import back_end
from .installing import install

RUN = RunId("local", "p", "d", "r1")
T = TypeVar("T")
W = TypeVar("W", bound="World")


def task_action(
    name: str = "a0",
    *,
    storage: Storage,
    image: str = "example/image:1",
    retries: int = 0,
    timeout: int = 0,
    parent: TaskAction | None = None,
    run: RunId = RUN,
    task_type: str = "python",
    custom: Any = None,
    reuse: Any = None,
    run_limit: int = 0,
    args: Sequence[str] = ("a0", "{{.outputPrefix}}"),
    variables: Mapping[str, str] | None = None,
    cache_key: str = "",
    task: str = "",
    cpus: str = "",
    queue: str = "",
) -> TaskAction:
    """`custom` is the message that an SDK's plugin sends along."""
    template = tasks_pb2.TaskTemplate(type=task_type, task_type_version=1, reuse_policy=reuse)
    if custom is not None:
        template.custom.update(MessageToDict(custom))
    if task:
        template.id.name = task
    if cpus:
        template.container.resources.requests.add(name=tasks_pb2.Resources.CPU, value=cpus)
    template.container.image = image
    template.container.args.extend(args)
    for key, value in (variables or {}).items():
        template.container.env.add(key=key, value=value)
    template.metadata.retries.retries = retries
    template.metadata.discoverable = bool(cache_key)
    if timeout:
        template.metadata.timeout.seconds = timeout
    action = TaskAction(
        spec=TaskActionSpec(
            run_name=run.run,
            project=run.project,
            domain=run.domain,
            action_name=name,
            parent_action_name=parent.spec.action_name if parent else None,
            task_type=task_type,
            cache_key=cache_key,
            input_uri=storage.join("in"),
            run_output_base=storage.join("runs", run.run),
            task_template=template.SerializeToString(),
        )
    )
    action.metadata.finalizers = [FINALIZER]
    if queue:
        action.metadata.annotations[ANNOTATION_QUEUE] = queue
    if run_limit:
        action.metadata.annotations[ANNOTATION_RUN_LIMIT] = str(run_limit)
    if parent is not None:
        owner = OwnerReference(name=parent.metadata.name, uid=parent.metadata.uid, controller=True)
        action.metadata.owner_references = [owner]
    return action


class World:
    policy = Policy(system_backoff=0.001, gather_starts=0.3, gather_runs=0.1)
    """As on a cluster, but quicker."""
    owner: NamespaceOwner | None = None
    kueue: Any = None
    replicas: Any = None
    """Returns the `OwnReplicas` of a new engine."""
    contract = Contract(endpoint="http://wingbeat:80")
    capacity = Capacity(pending=100)
    pauses: Sequence[Pause] = ()

    def __init__(self, client: Client, own: Client, namespace: str, database: Database, folder: Path) -> None:
        """`own` is the engine's, with its rights; `client` may do everything."""
        self.client = client
        self.own = own
        self.namespace = namespace
        self.database = database
        self.records = Records(database)
        self.storage = open_storage(str(folder / "storage"))
        self.store: Any = self.new_store()
        self.kinds = KINDS
        self.new_engine()

    def new_store(self) -> Any:
        return KubernetesStore(self.own, RecordReceiver(self.database), namespace=self.namespace)

    def more_plugins(self) -> list[Any]:
        return []

    def new_engine(self, settings: PodSettings | None = None) -> None:
        settings = settings or PodSettings()
        slots = ConcurrencySlots.of(Budget(self.capacity), lambda id: self.controller.requeue(id))
        self.pod_capacity = PodCapacity(slots, settings, self.replicas and self.replicas())
        self.plugin = PodPlugin(
            self.own,
            self.storage,
            namespace=self.namespace,
            contract=self.contract,
            settings=settings,
            owner=self.owner,
            kueue=self.kueue,
            capacity=self.pod_capacity,
            editor_key=lambda: b"key",
        )
        self.operators = [OperatorPlugin(kind, self.plugin.cluster) for kind in self.kinds] + self.more_plugins()
        build = context_builder(root=self.storage.base_uri, raw_data_prefix=self.storage.raw_data_prefix)
        pods = self.plugin.cluster.pods
        backend = Backend(
            slots=slots,
            record_slots=True,
            has_launch=lambda action, generation: pods.has_launch(action.metadata.uid, generation),
        )
        self.controller = Controller(
            self.store,
            PluginRegistry([*self.operators, self.plugin]),
            build,
            policy=self.policy,
            storage=self.storage,
            backend=backend,
        )
        self.plugin.on_change(self.controller.requeue)
        self.controller.set_pauses(self.pauses)

    def pause(self, *pauses: Pause) -> None:
        """Replace the pauses, which outlive a restart."""
        self.pauses = pauses
        self.controller.set_pauses(pauses)

    async def start(self) -> None:
        self._watches = [asyncio.create_task(each.run()) for each in (self.plugin, self.pod_capacity, *self.operators)]
        await self.plugin.cache.synced.wait()
        await self.controller.start()
        cluster, live = self.plugin.cluster, self.controller.live_actions
        self.finalizers = PodFinalizers(cluster, live)
        self.leftovers = Leftovers(cluster, [self.plugin, *filter(_has_jobs, self.operators)], live)
        self._watches += [asyncio.create_task(each.run()) for each in (self.finalizers, self.leftovers)]

    async def stop(self) -> None:
        await self.controller.stop()
        await self.stop_watches()

    async def stop_watches(self) -> None:
        for watch in self._watches:
            watch.cancel()
        await asyncio.gather(*self._watches, return_exceptions=True)

    async def close(self) -> None:
        await self.store.close()

    async def restart(self, settings: PodSettings | None = None) -> None:
        """Another engine takes over."""
        await self.stop()
        self.new_engine(settings)
        await self.start()

    # -- what a control plane does -----------------------------------------------------------------------------------

    async def create(self, name: str = "a0", *, finalizer: bool = True, **how: Any) -> TaskAction:
        """Without a `finalizer` it is as Flyte's control plane makes it."""
        action = task_action(name, storage=self.storage, **how)
        if not finalizer:
            action.metadata.finalizers = []
        return await self.add(action)

    async def add(self, action: TaskAction) -> TaskAction:
        record = ActionRecord(
            id=action.id, parent=action.spec.parent_action_name or "", created_at=dt.datetime.now(dt.UTC)
        )
        return await self.store.create(action, record=record)

    async def until(self, check: Callable[[], Awaitable[T]], what: str) -> T:
        """Look until `check` gives something."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(30):
                while True:
                    if found := await check():
                        return found
                    await asyncio.sleep(0.02)
        raise AssertionError(f"never: {what}")

    async def phase(self, phase: ActionPhase, id: ActionId | None = None) -> ActionRecord:
        id = id or RUN.action("a0")

        async def check() -> ActionRecord | None:
            record = await self.records.get(id)
            return record if record.phase is phase else None

        return await self.until(check, f"{id} is {phase.name}")

    async def waits(self, name: str, reason: str) -> None:
        async def check() -> bool:
            return reason in (await self.records.get(RUN.action(name))).wait_reason

        try:
            await self.until(check, f"{name} waits with {reason!r}")
        except AssertionError as error:
            record = await self.records.get(RUN.action(name))
            error.add_note(f"it is {record.phase.name}, with the reason {record.wait_reason!r}")
            raise

    # -- what scheduler and kubelet do -------------------------------------------------------------------------------

    async def bind(self, name: str = "r1-a0-0") -> None:
        await self.pod(name)
        body = {"metadata": {"name": name}, "target": {"kind": "Node", "name": "node"}}
        await self.client.request("POST", f"/api/v1/namespaces/{self.namespace}/pods/{name}/binding", body=body)

    async def pod(self, name: str = "r1-a0-0") -> Any:
        """The pod, once it is there."""

        async def check() -> Any:
            return await self.find_pod(name)

        return await self.until(check, f"pod {name} is there")

    async def find_pod(self, name: str) -> Any:
        try:
            return json.loads(await self.client.request("GET", f"/api/v1/namespaces/{self.namespace}/pods/{name}"))
        except ApiError as error:
            if error.status != 404:
                raise
            return None

    async def pods(self) -> list[str]:
        found = json.loads(await self.client.request("GET", f"/api/v1/namespaces/{self.namespace}/pods"))
        return sorted(pod["metadata"]["name"] for pod in found["items"])

    async def report(self, name: str, **status: Any) -> None:
        """Write the status of a pod."""
        await self.pod(name)
        await self.client.request(
            "PATCH",
            f"/api/v1/namespaces/{self.namespace}/pods/{name}/status",
            body={"status": status},
            content_type="application/merge-patch+json",
        )

    async def runs(self, name: str = "r1-a0-0", container: str = "") -> None:
        at = dt.datetime.now(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = {**_container(container or name), "ready": True, "state": {"running": {"startedAt": at}}}
        await self.report(name, phase="Running", containerStatuses=[status])

    async def ends(
        self,
        name: str = "r1-a0-0",
        exit_code: int = 0,
        reason: str = "",
        message: str = "",
        container: str = "",
        seconds_ago: float = 0,
    ) -> None:
        at = (dt.datetime.now(dt.UTC) - dt.timedelta(seconds=seconds_ago)).strftime("%Y-%m-%dT%H:%M:%SZ")
        told = {
            "exitCode": exit_code,
            "reason": reason or ("Error" if exit_code else "Completed"),
            "message": message,
            "startedAt": at,
            "finishedAt": at,
        }
        status = {**_container(container or name), "ready": False, "state": {"terminated": told}}
        await self.report(name, phase="Failed" if exit_code else "Succeeded", containerStatuses=[status])

    async def writes_outputs(self, name: str = "r1-a0-0") -> None:
        """What the task in the pod does at its end."""
        prefix = (await self.pod(name))["spec"]["containers"][0]["args"][1]
        await self.storage.put(prefix + "/outputs.pb", b"")


def _has_jobs(plugin: Any) -> bool:
    return isinstance(plugin, OperatorPlugin)


def _container(pod: str) -> dict[str, Any]:
    container = {"containerID": "containerd://c0ffee", "image": "example/image:1", "imageID": "", "restartCount": 0}
    return {"name": pod, **container}


@contextlib.asynccontextmanager
async def idle_world(
    client: Client,
    namespace: str,
    folder: Path,
    make: Callable[..., W] = World,  # type: ignore[assignment]
) -> AsyncIterator[W]:
    """Without an engine that works."""
    objects = back_end(namespace=namespace, image="wingbeat:1", storage="s3://b", endpoint="http://wingbeat:80")
    rights = [each for each in objects if each["kind"] in ("ServiceAccount", "Role", "RoleBinding")]
    (folder / "account").mkdir()
    account = load_credentials(await install(client, rights, folder / "account"))
    database = await open_database(migrated(folder / "records.db"))
    async with Client(account) as own:
        it = make(client, own, namespace, database, folder)
        try:
            yield it
        finally:
            await it.close()
            await database.close()


@contextlib.asynccontextmanager
async def world(client: Client, namespace: str, folder: Path) -> AsyncIterator[World]:
    async with idle_world(client, namespace, folder) as it:
        try:
            await it.start()
            yield it
        finally:
            await it.stop()
