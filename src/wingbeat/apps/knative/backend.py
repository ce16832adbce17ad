"""Apps as Knative Services: the `AppBackend` of a cluster.

It watches the cluster, and performs the writes that `lifecycle.plan` asks for. A Service is written with the version
that it was read at, so that nobody's change is lost. Knative is asked before anything is accepted, so its refusals
reach who deploys.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

import msgspec
import structlog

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
from wingbeat.apps.knative import credentials, ingress, logs, objects, restarts, routing
from wingbeat.apps.knative.addresses import AppAddresses
from wingbeat.apps.knative.lifecycle import Observed, Plan, plan
from wingbeat.apps.knative.objects import PODS, REVISIONS, SERVICES, Object
from wingbeat.apps.knative.parts import Parts
from wingbeat.apps.knative.protection import Protection
from wingbeat.apps.knative.refusals import maximum_timeout, refusal
from wingbeat.apps.knative.statistics import PodStatistics
from wingbeat.apps.knative.template import Json
from wingbeat.apps.recorder import Recorder
from wingbeat.concurrency.supervisor import supervise
from wingbeat.control.rpc.errors import InvalidRequest, NotNow
from wingbeat.kubernetes import ApiError, Client, ObjectCache, Unreachable
from wingbeat.kubernetes.client import MERGE, STRATEGIC, STRICT
from wingbeat.plugins.pod import Pod, decode_pod
from wingbeat.sdk.text import advice

log = structlog.get_logger("wingbeat.apps")

TRIES = 10
"""Writes of one object, each from the state that is there by then."""
SYNC_SECONDS = 20.0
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
        self._protection = Protection(gateway.guard if gateway else None, strict=bool(gateway and gateway.namespace))
        self.addresses = AppAddresses(client, namespace, gateway, self._part_changed)
        self._ingresses = self.addresses.ingresses
        self._ingress_problem = ingress_problem
        self._client = client
        self._namespace = namespace
        self._apps: dict[AppId, Object] = {}
        self._revisions = Parts(client, REVISIONS.path(namespace), objects.decode, self._part_changed)
        self._pods = Parts(client, PODS.path(namespace), decode_pod, self._part_changed)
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
        self._wanted: dict[AppId, Revision | None] = {}
        """What was last applied; None is a stop. Nothing is written from it: it only says when to ask again."""
        self._written: dict[AppId, tuple[int, list[Json]]] = {}
        """The revision of the template, and the traffic, that were last written."""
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
                    "docs/kubernetes/apps.md), then deploy the app again"
                ) from error
            raise BackendUnavailable(f"apps cannot be served: {error}; {advice.MANIFESTS_HELP()}") from error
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
        await self.addresses.close()
        self._tasks = []

    # - what shall be -

    async def check(self, revision: Revision) -> None:
        """Has the cluster judge the Service without keeping it."""
        try:
            await self._dry_run(revision, **STRICT)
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
        app = revision.app
        self._refused.pop(app, None)
        if self._gateway or not revision.public:
            await self._withdraw(revision)
        if self._gateway:
            revision = _with_stream_timeouts(revision, await self._stream_seconds(revision))
        self._wanted[app] = revision = self._protection.marked(revision)
        step = self._plan(app, revision, revision.label)
        assert step.template is not None
        try:
            uid = await self._retrying(lambda: self._write(revision, step))
        except ApiError as error:
            if error.status not in (400, 403, 422):
                raise
            if step.template.number != revision.number:
                log.warning("an earlier revision cannot be restored", app=str(app), error=str(error))
                return await self._apply(_without(revision, step.template.number), publish)
            # Asked again it would say the same. An older revision keeps serving, and needs its addresses.
            self._refuse(revision, refusal(revision, error))
            uid = old.metadata.uid if (old := self._apps.get(app)) and not old.stopped else ""
        self._written[app] = step.template.number, step.traffic
        if uid:
            await self._write_parts(step, revision.label, uid)
            await self.addresses.route(revision, step.traffic, uid, publish=publish)
        return None

    def _plan(self, app: AppId, wanted: Revision | None, name: str) -> Plan:
        return plan(app, wanted, Observed(self._apps.get(app), self._revisions.of(name), self._pods.of(name)))

    async def _write_parts(self, step: Plan, service: str, uid: str) -> None:
        """The writes of a plan other than the Service. An object that is gone needs none."""
        owner = {"apiVersion": SERVICES.api_version, "kind": "Service", "name": service, "uid": uid}
        for name in step.adopt:
            await self._patch_metadata(PODS.path(self._namespace, name), {"ownerReferences": [owner]}, STRATEGIC)
        for name in step.delete:
            await self._remove(REVISIONS.path(self._namespace, name))
        for name, seconds in step.grace.items():
            await self._remove(PODS.path(self._namespace, name), grace=seconds)
        for name, mark in step.marks.items():
            changes = {"annotations": {restarts.MARK: mark or None}}
            await self._patch_metadata(REVISIONS.path(self._namespace, name), changes, MERGE)

    async def _patch_metadata(self, path: str, changes: Json, content_type: str) -> None:
        try:
            await self._client.request("PATCH", path, body={"metadata": changes}, content_type=content_type)
        except ApiError as error:
            if error.status != 404:
                raise

    async def _withdraw(self, revision: Revision) -> None:
        """Remove Knative's own public routes first, so that they go even if the new template is refused."""
        old = self._apps.get(revision.app)
        if old is not None and objects.VISIBILITY not in old.metadata.labels:
            await routing.reconcile(self._client, self._namespace, routing.MAPPINGS, old.metadata.name, [])
            await self._patch(old.metadata.name, {"metadata": {"labels": {objects.VISIBILITY: objects.PRIVATE}}})

    async def _dry_run(self, revision: Revision, **query: str) -> None:
        body = self._service(self._protection.marked(_placeholder(revision)), Plan(), {})
        await self._client.request("POST", SERVICES.path(self._namespace), query={"dryRun": "All", **query}, body=body)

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

    def _service(self, revision: Revision, step: Plan, current: Json) -> Json:
        """`current` is the Service's template now."""
        source = step.template or revision
        labels = current.get("metadata", {}).get("labels", {})
        if not step.replaces and labels.get(objects.NUMBER) != str(source.number):
            current = {}
        template = self._protection.template(source, current)
        launched = msgspec.structs.replace(revision, template=template, number=source.number, h2c=source.h2c)
        return objects.service(launched, self._namespace, step.traffic, gateway=bool(self._gateway))

    async def _write(self, revision: Revision, step: Plan) -> str:
        """Returns the Service's uid, or nothing if it is somebody else's."""
        name = revision.label
        try:
            old = objects.parse(await self._client.request("GET", self._path(name)))
        except ApiError as error:
            if error.status != 404:
                raise
            await self._write_secret(revision, "")
            wanted = self._service(revision, step, {})
            created = await self._client.request("POST", SERVICES.path(self._namespace), body=wanted)
            await self._write_secret(revision, uid := objects.decode(created).metadata.uid)
            return uid
        if objects.owner(old["metadata"].get("annotations") or {}) != revision.app:
            self._refuse(
                revision, f"Service {name!r} already exists in the cluster and does not belong to this app; delete it"
            )
            return ""
        await self._write_secret(revision, old["metadata"]["uid"])
        body = objects.replaced(old, self._service(revision, step, old["spec"]["template"]))
        if body is not None:
            await self._client.request("PUT", self._path(name), body=body)
        return str(old["metadata"]["uid"])

    async def _write_secret(self, revision: Revision, owner: str) -> None:
        """Before any pod needs it, also one of a restart."""
        if values := self._protection.secret_values(revision):
            await credentials.write(self._client, self._namespace, revision.label, values, owner)

    def _refuse(self, revision: Revision, why: str) -> None:
        status = RevisionStatus(number=revision.number, phase=RevisionPhase.FAILED, reason="Refused", message=why)
        self._refused[revision.app] = status
        self._tell(revision.app)

    async def stop(self, app: AppId) -> None:
        self._refused.pop(app, None)
        self._wanted[app] = None
        self._written.pop(app, None)
        for old in await self._find(app):
            name = old.metadata.name
            await self.addresses.unroute(app, name)  # A DomainMapping would publish even a private Service.
            await self._retrying(partial(self._write_stop, name))
            await self._write_parts(self._plan(app, None, name), name, old.metadata.uid)

    async def _write_stop(self, name: str) -> None:
        old = objects.parse(await self._client.request("GET", self._path(name)))
        if (body := objects.stopped_service(old)) is not None:
            await self._client.request("PUT", self._path(name), body=body)

    async def delete(self, app: AppId, *, unpublish: bool = True) -> None:
        self._refused.pop(app, None)
        for old in await self._find(app):
            await self.addresses.unroute(app, old.metadata.name, unpublish=unpublish)
            self._deleted.add(old.metadata.uid)
            await self._remove(self._path(old.metadata.name), uid=old.metadata.uid)
        self._apps.pop(app, None)
        self._wanted.pop(app, None)
        self._written.pop(app, None)
        self._tell(app)

    # - what is -

    def has(self, app: AppId) -> bool:
        return app in self._apps

    async def observe(self, app: AppId) -> Observation:
        service = self._apps.get(app)
        refused = self._refused.get(app)
        wanted = self._wanted.get(app)
        if service is None:
            nothing_to_restart = RestartStatus(id=wanted.restart, done=True) if wanted and wanted.restart else None
            return Observation(revisions=(refused,) if refused else (), restart=nothing_to_restart)
        name = service.metadata.name
        self._statistics.update(app, service, self._revisions.of(name), self._pods.of(name))
        step = self._plan(app, wanted, name)
        seen = step.status
        if app in self._wanted and refused is None:  # Only the leader knows what is wanted.
            rewrite = step.template is not None and self._written.get(app) != (step.template.number, step.traffic)
            seen = msgspec.structs.replace(seen, unfinished=bool(rewrite or step.delete or step.marks or step.grace))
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
        current = self._apps.get(app)
        if new is not None and new.metadata.uid not in self._deleted and new.metadata.deletion_timestamp is None:
            self._apps[app] = new
        elif current is not None and current.metadata.uid == service.metadata.uid:
            del self._apps[app]
        self._tell(app)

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

    async def _remove(self, path: str, uid: str = "", grace: int | None = None) -> None:
        body: Json = {"propagationPolicy": "Background", **({"preconditions": {"uid": uid}} if uid else {})}
        if grace is not None:
            body["gracePeriodSeconds"] = grace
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


def _with_stream_timeouts(revision: Revision, seconds: int) -> Revision:
    """Also for the earlier revisions that it names."""
    return msgspec.structs.replace(
        revision,
        template=objects.with_stream_timeout(revision.template, revision, seconds),
        others=tuple(_with_stream_timeouts(each, seconds) for each in revision.others),
        fallback=revision.fallback and _with_stream_timeouts(revision.fallback, seconds),
    )


def _without(revision: Revision, number: int) -> Revision:
    fallback = None if revision.fallback and revision.fallback.number == number else revision.fallback
    others = tuple(each for each in revision.others if each.number != number)
    return msgspec.structs.replace(revision, others=others, fallback=fallback)


def _placeholder(revision: Revision) -> Revision:
    """For dry runs, under a name that no Service has."""
    return msgspec.structs.replace(revision, label=f"check-{revision.deployment_id}", number=1)
