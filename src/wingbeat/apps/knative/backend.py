"""Apps as Knative Services: the `AppBackend` of a cluster.

What is there is known from watches; what shall be is written with the state that it was made from, so that nobody's
change is lost. Knative is asked before anything is accepted, so its refusals reach who deploys.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any, TypeVar

import msgspec
import structlog

from wingbeat._aliases import forward_attributes
from wingbeat.apps.backend import (
    AppId,
    BackendUnavailable,
    Observation,
    ReplicaLogLine,
    RestartStatus,
    Revision,
    RevisionPhase,
    RevisionStatus,
)
from wingbeat.apps.changes import Changes
from wingbeat.apps.knative import ingress, launch, logs, objects, observed_status, restarts, routing
from wingbeat.apps.knative.addresses import AppAddresses
from wingbeat.apps.knative.objects import OWNER, PODS, REVISIONS, SERVICES, Object
from wingbeat.apps.knative.parts import Parts
from wingbeat.apps.knative.refusals import maximum_timeout, refusal
from wingbeat.apps.knative.scale_down import ScaleDown
from wingbeat.apps.knative.statistics import PodStatistics
from wingbeat.apps.knative.template import Json
from wingbeat.apps.recorder import Recorder
from wingbeat.control.rpc.errors import InvalidRequest, NotNow
from wingbeat.kubernetes import ApiError, Client, ObjectCache, Unreachable
from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.pod import Pod, decode_pod
from wingbeat.supervisor import supervise

log = structlog.get_logger("wingbeat.apps")

TRIES = 10
"""Writes of one object, each from the state that is there by then."""
SYNC_SECONDS = 20.0
LEAVE_SECONDS = 8.0
"""How long a stop waits for Knative to have taken note of it."""
STREAM_SECONDS = 7 * 24 * 3600
"""The longest life of a stream behind the gateway, if the cluster allows that much."""
_Result = TypeVar("_Result")


class KnativeBackend:
    """See `AppBackend`. All apps are in one namespace. Does not own the client.

    `ingress_problem` tells what keeps the ingress from enforcing `requires_auth`, if anything. Without a `gateway`,
    Knative publishes apps by its own settings."""

    def __init__(
        self,
        client: Client,
        namespace: str,
        ingress_problem: Callable[[], Awaitable[str]] | None = None,
        *,
        gateway: ingress.Gateway | None = None,
        recorder: Recorder | None = None,
    ) -> None:
        self.recorder = recorder or Recorder()
        self._statistics = PodStatistics(client, namespace, self.recorder)
        self._gateway = gateway
        self.addresses = AppAddresses(client, namespace, gateway, self._part_changed)
        self._ingresses = self.addresses.ingresses
        self._scale_down = ScaleDown(client, namespace)
        self._idle: set[str] = set()
        """Stopped Services whose revisions are scaled down in place. Knative may still create one."""
        self._ingress_problem = ingress_problem
        self._client = client
        self._namespace = namespace
        self._apps: dict[AppId, Object] = {}
        self._revisions = Parts(
            client, REVISIONS.path(namespace), objects.decode, self._part_changed, self._revision_changed
        )
        self._pods = Parts(client, PODS.path(namespace), decode_pod, self._part_changed, self._scale_down.pod_changed)
        self._services = ObjectCache(
            client,
            SERVICES.path(namespace),
            objects.decode,
            labels=f"{objects.MANAGED}=true",
            changed=self._service_changed,
        )
        self._deleted: set[str] = set()
        """Uids of Services that are on their way out."""
        self._refused: dict[AppId, RevisionStatus] = {}
        self._restarts: dict[AppId, int] = {}
        """The last `Revision.restart` that was applied."""
        self._listeners: set[Changes] = set()
        self._tasks: list[asyncio.Task[None]] = []

    # - life -

    async def start(self) -> None:
        try:
            await self._client.request("GET", SERVICES.path(self._namespace), query={"limit": "1"})
            if self._gateway:
                path = ingress.INGRESSES.path(self.addresses.ingress_namespace)
                await self._client.request("GET", path, query={"limit": "1"})
        except ApiError as error:
            if error.status == 404:
                raise BackendUnavailable(
                    "apps need Knative Serving, which this cluster does not have; install it (see "
                    "docs/kubernetes/apps.md), then deploy the app again: flyte deploy ..."
                ) from error
            raise BackendUnavailable(f"apps cannot be served: {error}; see: wingbeat manifests --help") from error
        except Unreachable as error:
            raise BackendUnavailable(f"apps are temporarily unavailable: {error}") from error
        caches: list[ObjectCache[Any]] = [self._services, self._revisions.cache, self._pods.cache]
        caches += [self._ingresses.cache] if self._gateway else []
        if not self._tasks:
            self._tasks = [supervise("Knative watch", cache.run) for cache in caches]
            self._tasks += (
                [supervise("Knative ingress retries", self._ingresses.retry_conflicts)] if self._gateway else []
            )
        try:
            async with asyncio.timeout(SYNC_SECONDS):
                for cache in caches:
                    await cache.synced.wait()
        except TimeoutError:
            raise BackendUnavailable(
                "apps are temporarily unavailable: the watch cache has not synced with the cluster"
            ) from None

    async def close(self, *, keep: bool) -> None:
        """Apps are the cluster's: they go on in any case."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._scale_down.close()
        await self.addresses.close()
        self._tasks = []

    # - what shall be -

    async def check(self, revision: Revision) -> None:
        """Has the cluster judge the Service without keeping it."""
        try:
            await self._dry_run(msgspec.structs.replace(revision, template=launch.template(revision, {})))
            if self._gateway:
                ingress.check_hosts(revision)
            else:
                for mapping in routing.mappings(_placeholder(revision)):
                    await self._check_mapping(mapping)
            if problem := await self._unenforced(revision):
                raise NotNow(problem)
        except ApiError as error:
            if error.status not in (400, 403, 422):
                raise NotNow(f"the app {revision.app.name!r} cannot be served now: {error}") from error
            raise InvalidRequest(refusal(revision, error)) from error
        except Unreachable as error:
            raise NotNow(f"the app {revision.app.name!r} cannot be served now: {error}") from error

    async def _check_mapping(self, mapping: Json) -> None:
        path, host = routing.MAPPINGS.path(self._namespace), mapping["metadata"]["name"]
        try:
            await self._client.request("POST", path, query={"dryRun": "All"}, body=mapping)
        except ApiError as error:
            if error.status != 409:
                raise
            # Among our own apps, the registry of addresses decides.
            if (
                routing.TARGET
                not in objects.decode(await self._client.request("GET", f"{path}/{host}")).metadata.labels
            ):
                raise NotNow(
                    f"the DomainMapping {host} was not created by Wingbeat; choose another domain, or delete it: "
                    f"kubectl delete domainmapping {host} -n {self._namespace}"
                ) from None

    async def _unenforced(self, revision: Revision) -> str:
        if (
            revision.requires_auth
            and revision.public
            and self._ingress_problem
            and (fix := await self._ingress_problem())
        ):
            return (
                f"the app {revision.app.name!r} has requires_auth, but the ingress does not check requests, so it is "
                f"not published; ask the cluster administrator to {fix}"
            )
        return ""

    async def apply(self, revision: Revision, *, publish: bool = True) -> None:
        """Without `publish`, its public host names keep leading where they do."""
        if problem := await self._unenforced(revision):
            await self._apply(msgspec.structs.replace(revision, public=False), publish)
            self._refuse(revision, problem)
        else:
            await self._apply(revision, publish)

    async def _apply(self, revision: Revision, publish: bool) -> None:
        self._refused.pop(revision.app, None)
        self._idle.discard(revision.label)
        gateway, traffic = self._gateway, self._traffic(revision)
        if gateway or not revision.public:
            await self._withdraw(revision)
        if gateway:
            template = objects.with_stream_timeout(revision.template, revision, await self._stream_seconds(revision))
            revision = msgspec.structs.replace(revision, template=template)
        pinned = {each.get("revisionName") for each in traffic}
        await self._scale_down.restore([it for it in self._revisions.of(revision.label) if it.metadata.name in pinned])
        try:
            uid = await self._retrying(lambda: self._write(revision, traffic))
        except ApiError as error:
            if error.status not in (400, 403, 422):
                raise
            # Asked again it would say the same. An older revision keeps serving, and needs its addresses.
            self._refuse(revision, refusal(revision, error))
            uid = old.metadata.uid if (old := self._apps.get(revision.app)) and not old.stopped else ""
        if uid:
            await self.addresses.route(revision, traffic, uid, publish=publish)
        await self._restart(revision)

    async def _restart(self, revision: Revision) -> None:
        if (service := self._apps.get(revision.app)) is not None:
            parts = self._revisions.of(revision.label), self._pods.of(revision.label)
            await self._scale_down.annotate(restarts.MARK, restarts.marks(revision.restart, service, *parts))
        self._restarts[revision.app] = revision.restart

    async def _withdraw(self, revision: Revision) -> None:
        """Remove Knative's own public routes first, so that they go even if the new template is refused."""
        old = self._apps.get(revision.app)
        if old is not None and objects.VISIBILITY not in old.metadata.labels:
            await routing.reconcile(self._client, self._namespace, routing.MAPPINGS, old.metadata.name, [])
            await self._patch(old.metadata.name, {"metadata": {"labels": {objects.VISIBILITY: objects.PRIVATE}}})

    async def _dry_run(self, revision: Revision) -> None:
        body = objects.service(_placeholder(revision), self._namespace, [], gateway=bool(self._gateway))
        await self._client.request("POST", SERVICES.path(self._namespace), query={"dryRun": "All"}, body=body)

    async def _stream_seconds(self, revision: Revision) -> int:
        """Knative's refusal names its limit, which saves us a permission to read its ConfigMaps."""
        template = objects.with_stream_timeout(revision.template, revision, STREAM_SECONDS)
        try:
            await self._dry_run(msgspec.structs.replace(revision, template=template))
        except ApiError as error:
            if error.status not in (400, 403, 422):
                raise
            return maximum_timeout(error) or STREAM_SECONDS
        return STREAM_SECONDS

    def _service(self, revision: Revision, traffic: list[Json], current: Json) -> Json:
        launched = msgspec.structs.replace(revision, template=launch.template(revision, current))
        return objects.service(launched, self._namespace, traffic, gateway=bool(self._gateway))

    async def _write(self, revision: Revision, traffic: list[Json]) -> str:
        """Returns the Service's uid, or nothing if it is somebody else's."""
        name = revision.label
        try:
            old = objects.parse(await self._client.request("GET", self._path(name)))
        except ApiError as error:
            if error.status != 404:
                raise
            wanted = self._service(revision, traffic, {})
            created = await self._client.request("POST", SERVICES.path(self._namespace), body=wanted)
            return objects.decode(created).metadata.uid
        if objects.owner(old["metadata"].get("annotations") or {}) != revision.app:
            self._refuse(
                revision, f"Service {name!r} already exists in the cluster and does not belong to this app; delete it"
            )
            return ""
        body = objects.replaced(old, self._service(revision, traffic, old["spec"]["template"]))
        if body is not None:
            await self._client.request("PUT", self._path(name), body=body)
        return str(old["metadata"]["uid"])

    def _refuse(self, revision: Revision, why: str) -> None:
        status = RevisionStatus(number=revision.number, phase=RevisionPhase.FAILED, reason="Refused", message=why)
        self._refused[revision.app] = status
        self._tell(revision.app)

    def _traffic(self, revision: Revision) -> list[Json]:
        """Who gets requests, by the names that Knative has for our revisions. One that the cluster no longer has gets
        none."""
        if not revision.shares:
            return []
        kept = sorted(self._revisions.of(revision.label), key=lambda each: each.generation)
        names = {
            each.number: each.metadata.name for each in kept if each.metadata.annotations.get(objects.INITIAL) != "0"
        }
        parts, rest = [], 100
        for share in revision.shares:
            newest = share.revision == revision.number
            if newest or share.revision in names:
                target = {"latestRevision": True} if newest else {"revisionName": names[share.revision]}
                parts.append({**target, "percent": share.percent, **({"tag": share.tag} if share.tag else {})})
                rest -= share.percent
        return [*parts, {"latestRevision": True, "percent": rest}]

    async def stop(self, app: AppId) -> None:
        self._refused.pop(app, None)
        for old in await self._find(app):
            name = old.metadata.name
            await self.addresses.unroute(app, name)  # A DomainMapping would publish even a private Service.
            if old.stopped:
                continue
            # Before the patch: after it the newest one is that without replicas.
            serving = old.status.latest_ready_revision_name
            try:
                await self._patch(name, objects.stopped())
            except ApiError as error:
                if objects.INITIAL not in str(error) and "initial" not in str(error):
                    raise
                self._idle.add(name)
                await self._scale_down.idle(self._revisions.of(name))
                await self._patch(name, {"metadata": objects.stopped()["metadata"]})
                continue
            if serving:
                await self._left(app, serving)
                await self._remove(REVISIONS.path(self._namespace, serving))

    async def _left(self, app: AppId, revision: str) -> None:
        """Until Knative leads requests to a newer revision than this one: were it deleted before, an older one would be
        started in its place."""
        changes = Changes([app])
        self._listeners.add(changes)
        try:
            async with asyncio.timeout(LEAVE_SECONDS):
                while (service := self._apps.get(app)) is not None:
                    if service.stopped and service.status.latest_ready_revision_name != revision:
                        return
                    await changes.next()
        except TimeoutError:
            log.warning("traffic is still routed to a stopped app", app=str(app), revision=revision)
        finally:
            self._listeners.discard(changes)

    async def delete(self, app: AppId, *, unpublish: bool = True) -> None:
        self._refused.pop(app, None)
        for old in await self._find(app):
            await self.addresses.unroute(app, old.metadata.name, unpublish=unpublish)
            self._idle.discard(old.metadata.name)
            self._deleted.add(old.metadata.uid)
            await self._remove(self._path(old.metadata.name), uid=old.metadata.uid)
        self._apps.pop(app, None)
        self._restarts.pop(app, None)
        self._tell(app)

    # - what is -

    def has(self, app: AppId) -> bool:
        return app in self._apps

    async def observe(self, app: AppId) -> Observation:
        service = self._apps.get(app)
        refused = self._refused.get(app)
        restart = self._restarts.get(app)
        if service is None:
            nothing_to_restart = RestartStatus(id=restart, done=True) if restart else None
            return Observation(revisions=(refused,) if refused else (), restart=nothing_to_restart)
        name = service.metadata.name
        self._statistics.update(app, service, self._revisions.of(name), self._pods.of(name))
        seen = observed_status.see(app, service, self._revisions.of(name), self._pods.of(name))
        if restart:
            progress = restarts.progress(restart, service, self._revisions.of(name), self._pods.of(name))
            seen = msgspec.structs.replace(seen, restart=progress)
        waiting, notes = self.addresses.problems(app, name)
        if notes and seen.revisions and seen.revisions[-1].phase is RevisionPhase.READY:
            phase = RevisionPhase.DEPLOYING if waiting else RevisionPhase.READY
            message = "; ".join(filter(None, (seen.revisions[-1].message, *notes)))
            newest = msgspec.structs.replace(seen.revisions[-1], phase=phase, message=message)
            seen = msgspec.structs.replace(seen, revisions=(*seen.revisions[:-1], newest))
        if refused is not None:
            others = tuple(each for each in seen.revisions if each.number != refused.number)
            seen = msgspec.structs.replace(seen, revisions=(*others, refused))
        return seen

    async def changes(self) -> AsyncIterator[AppId]:
        changes = Changes(self._apps)
        self._listeners.add(changes)
        try:
            while True:
                yield await changes.next()
        finally:
            self._listeners.discard(changes)

    async def logs(
        self, app: AppId, *, replica: str = "", follow: bool = False, tail: int = 1000
    ) -> AsyncIterator[ReplicaLogLine]:
        """Of the pods that there are: what a pod has printed goes with it."""

        def pods() -> list[Pod]:
            service = self._apps.get(app)
            found = self._pods.of(service.metadata.name) if service else []
            return [pod for pod in found if not replica or pod.metadata.name == replica]

        reader = logs.Reader(self._client, self._namespace, tail)
        if not follow:
            for line in await reader.last(pods()):
                yield line
            return
        changes = Changes([app])
        self._listeners.add(changes)
        try:
            async for line in reader.follow(pods, changes, until_ended=bool(replica)):
                yield line
        finally:
            self._listeners.discard(changes)

    # - what is heard -

    def _service_changed(self, old: Object | None, new: Object | None) -> None:
        service = new or old
        assert service is not None
        app = objects.owner(service.metadata.annotations)
        if app is None:
            return
        if new is None:
            self._deleted.discard(service.metadata.uid)
        if old is not None and old.stopped and not service.stopped:  # Another replica may have started it.
            self._idle.discard(service.metadata.name)
        current = self._apps.get(app)
        if new is not None and new.metadata.uid not in self._deleted and new.metadata.deletion_timestamp is None:
            self._apps[app] = new
        elif current is not None and current.metadata.uid == service.metadata.uid:
            del self._apps[app]
        self._tell(app)

    def _revision_changed(self, old: Object | None, new: Object | None) -> None:
        if old is None and new is not None and new.metadata.labels[OWNER] in self._idle:
            self._scale_down.idle_soon([new])

    def _part_changed(self, name: str) -> None:
        service = self._services.get(name)
        if service is not None and (app := objects.owner(service.metadata.annotations)):
            self._tell(app)

    def _tell(self, app: AppId) -> None:
        if app not in self._apps:
            self._statistics.remove(app)
        for listener in self._listeners:
            listener.add(app)

    # - calls -

    def _path(self, name: str) -> str:
        return SERVICES.path(self._namespace, name)

    async def _find(self, app: AppId) -> list[Object]:
        """The Services of the app as they are now, which watches may not know yet."""
        query = {"labelSelector": objects.selector(app)}
        found = objects.parse(await self._client.request("GET", SERVICES.path(self._namespace), query=query))
        services = [msgspec.convert(each, Object, strict=False) for each in found["items"]]
        return [each for each in services if objects.owner(each.metadata.annotations) == app]

    async def _patch(self, name: str, body: Json) -> None:
        await self._retrying(lambda: self._client.request("PATCH", self._path(name), body=body, content_type=MERGE))

    async def _remove(self, path: str, uid: str = "") -> None:
        body: Json = {"propagationPolicy": "Background", **({"preconditions": {"uid": uid}} if uid else {})}
        try:
            await self._client.request("DELETE", path, body=body)
        except ApiError as error:
            if error.status not in (404, 409):  # it, or the one that was meant, is gone
                raise

    async def _retrying(self, write: Callable[[], Coroutine[Any, Any, _Result]]) -> _Result:
        """Knative writes too: what was made from an old state is made again."""
        for _ in range(TRIES - 1):
            try:
                return await write()
            except ApiError as error:
                if error.status != 409:
                    raise
        return await write()


def _placeholder(revision: Revision) -> Revision:
    """For dry runs, under a name that no Service has."""
    return msgspec.structs.replace(revision, label=f"check-{revision.deployment_id}", number=1)


forward_attributes(__name__)
