"""`KubernetesStore`: the store protocol on the API server of a cluster.

What SQL does in one transaction is done here in an order that a crash cannot spoil: an object comes before its record
(who asked has no answer yet and asks again), the events of a status are in the status itself until they are
delivered, and the end of an object is told before the object goes.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import msgspec

from wingbeat.kubernetes import ApiError, Client, EventRecorder, Gone, ObjectReference, Unreachable, list_page
from wingbeat.kubernetes.client import MERGE
from wingbeat.resources import ActionEvent, ActionId, ActionRecord, RunId, TaskAction, TaskActionStatus
from wingbeat.resources.taskaction import API_VERSION, KIND
from wingbeat.stores.kubernetes.objects import (
    LABEL_OWNER,
    TASKACTIONS,
    creation,
    decode,
    label_selector,
    metadata_patch,
    object_names,
    status_patch,
)
from wingbeat.stores.kubernetes.outbox import Outbox, Receiver
from wingbeat.stores.kubernetes.warnings import warning
from wingbeat.stores.kubernetes.watching import BOOKMARK_SECONDS, Watcher, selected
from wingbeat.stores.metadata import INHERITED, aborted_event, patched
from wingbeat.stores.protocol import (
    AlreadyExists,
    Conflict,
    Expired,
    ListPage,
    MetadataPatch,
    NotFound,
    Selector,
    StoreError,
    Unavailable,
    WatchEvent,
    WatchType,
)
from wingbeat.stores.selection import EVERYTHING

KNOWN_OBJECTS = 8192
"""Objects remembered as they were last seen, which saves reading them before a write."""
RECENT_WRITES = 256
"""Responses kept for the watch. An event that arrives before its response leaves that entry unused."""
AT_ONCE = 16
"""Deletions of one request under way at the same time."""
PAGE = 500


def _now() -> dt.datetime:
    return dt.datetime.now(dt.UTC)


class KubernetesStore:
    """TaskActions of one namespace. Does not own the client; `close` ends the deliveries under way."""

    def __init__(
        self,
        client: Client,
        receiver: Receiver,
        *,
        namespace: str = "flyte",
        now: Callable[[], dt.datetime] = _now,
        bookmark_seconds: float = BOOKMARK_SECONDS,
    ) -> None:
        self._client = client
        self._receiver = receiver
        self._namespace = namespace
        self._now = now
        self._bookmark_seconds = bookmark_seconds
        self.outbox = Outbox(receiver)
        self._recorder = EventRecorder(client, namespace)
        self._known: dict[ActionId, TaskAction] = {}
        self._written: dict[str, TaskAction] = {}
        self._ended: set[ActionId] = set()
        """Actions whose end was told, and whose objects are about to go."""
        self._watchers = 0

    async def close(self) -> None:
        await self.outbox.close()
        await self._recorder.close()

    @property
    def watchers(self) -> int:
        """How many watches are open."""
        return self._watchers

    # -- reading -----------------------------------------------------------------------------------------------------

    @property
    def work(self) -> Selector:
        return EVERYTHING

    async def get(self, id: ActionId) -> TaskAction:
        known = self._known.get(id)
        names = object_names(id)
        if known is not None:
            names = tuple(dict.fromkeys((known.metadata.name, *names)))
        for name in names:
            found = await self._read(name)
            if found is not None and found.id == id:
                return self._remember(found)
        self._known.pop(id, None)
        raise NotFound(f"action {id} not found")

    async def _read(self, name: str) -> TaskAction | None:
        try:
            return decode(await self._call("GET", name))[0]
        except NotFound:
            return None

    async def list(self, selector: Selector = EVERYTHING, *, limit: int = 0, continue_token: str = "") -> ListPage:
        """In the order of object names. With a selector that is more than labels, pages may be shorter than `limit`."""
        items: list[TaskAction] = []
        labels = label_selector(selector)
        token, version = continue_token, ""
        path = TASKACTIONS.path(self._namespace)
        while True:
            try:
                page = await list_page(self._client, path, labels=labels, limit=limit or PAGE, token=token)
            except Gone as error:
                raise Expired(f"the listing took too long, start it again: {error}") from error
            except (ApiError, Unreachable) as error:
                raise _translated(error, "TaskActions cannot be listed") from error
            version = version or page.version
            token = page.token
            found = (decode(each)[0] for each in page.items)
            items.extend(self._remember(action) for action in found if selected(selector, action))
            if not token or (limit and items):
                return ListPage(items, version, token)

    async def watch(self, resource_version: str, selector: Selector = EVERYTHING) -> AsyncIterator[WatchEvent]:
        """From "" or "0": begins with what there is, each as ADDED."""
        if not (resource_version or "0").isdigit():
            raise Expired(f"{resource_version!r} is not a resource version of this store: list again")
        self._watchers += 1
        self._written.clear()  # Versions repeat after the cluster's database is restored.
        try:
            since = resource_version
            if int(since or 0) == 0:
                page = await self.list(selector)
                since = page.resource_version
                for action in sorted(page.items, key=lambda a: int(a.metadata.resource_version)):
                    yield WatchEvent(WatchType.ADDED, action.id, action, action.metadata.resource_version)
            else:
                await self._check_past(since)
            watcher = Watcher(
                self._client,
                self._namespace,
                selector,
                since,
                bookmark_seconds=self._bookmark_seconds,
                written=self._written,
            )
            async with contextlib.aclosing(watcher.events()) as events:
                async for event in events:
                    if event.type is WatchType.DELETED and event.id is not None:
                        self._known.pop(event.id, None)
                    elif event.object is not None:
                        self._remember(event.object)
                    yield event
        finally:
            self._watchers -= 1

    async def _check_past(self, version: str) -> None:
        """A version that the server has not come to yet is from before its database was restored: a watch from there
        would stay silent until then."""
        now = (await self.list(limit=1)).resource_version
        if int(version) > int(now):
            raise Expired(f"version {version} is not from this cluster (it is at {now}): list again")

    # -- writing -----------------------------------------------------------------------------------------------------

    async def create(
        self,
        action: TaskAction,
        *,
        record: ActionRecord | None = None,
        spec: bytes = b"",
        others: Sequence[ActionRecord] = (),
        anew: bool = False,
    ) -> TaskAction:
        id = action.id
        for owner in action.metadata.owner_references:
            await self._check_owner(action, owner.name, owner.uid)
        if record is not None and not anew and await self._receiver.known(id):
            existing = None
            with contextlib.suppress(NotFound):
                existing = await self.get(id)
            raise AlreadyExists(id, existing)
        names = object_names(id)
        # Under its second name it may be there although the first one is free again.
        second = await self._read(names[1]) if len(names) > 1 else None
        if second is not None and second.id == id:
            await self._refuse(second, record, spec, others)
        for name in names:
            try:
                created = decode(await self._call("POST", "", creation(action, name, self._namespace)))[0]
            except Conflict:
                found = await self._read(name)
                if found is not None and found.id == id:
                    await self._refuse(found, record, spec, others)
                continue
            if record is not None:
                await self._receiver.created(record, spec, others, anew=anew)
            return self._remember(created)
        raise Conflict(f"action {id} cannot be created: try again")

    async def _refuse(
        self, existing: TaskAction, record: ActionRecord | None, spec: bytes, others: Sequence[ActionRecord]
    ) -> None:
        """It is there. Maybe from an earlier try that ended before the record was written."""
        if record is not None:
            await self._receiver.created(record, spec, others)
            # The engine may have run it meanwhile, and given up on delivering events without a record.
            with contextlib.suppress(NotFound):
                if events := decode(await self._call("GET", existing.metadata.name))[1]:
                    await self.outbox.send(existing.id, events)
        raise AlreadyExists(existing.id, self._remember(existing))

    async def _check_owner(self, action: TaskAction, name: str, uid: str) -> None:
        """A parent with thousands of children is not read for each: a watch tells of its end as soon as
        a read would."""
        id, parent = action.id, action.parent_id
        known = self._known.get(parent) if self._watchers and parent is not None else None
        if known is not None and known.metadata.uid == uid and not known.deleting and not known.terminal:
            return
        owner = await self._read(name) if name else None
        if owner is None or owner.metadata.uid != uid:
            raise NotFound(f"action {id} cannot be created: its owner {name} no longer exists")
        if owner.deleting:
            raise Conflict(f"action {id} cannot be created: its owner {name} is being deleted")
        if owner.terminal:
            raise Conflict(f"action {id} cannot be created: its owner {name} has ended")

    async def patch(self, id: ActionId, patch: MetadataPatch, *, resource_version: str = "") -> TaskAction:
        known = self._known.get(id)
        while True:
            if known is None or (resource_version and known.metadata.resource_version != resource_version):
                known = await self.get(id)
            old = known.metadata
            new = patched(id, old, patch)
            going = old.deletion_timestamp is not None and not new.finalizers
            if going:
                await self._tell_end(known)
            # Always with a version: the name may belong to another identity by now.
            body = metadata_patch(patch, resource_version or old.resource_version, old, new)
            try:
                written = decode(await self._call("PATCH", old.name, body))[0]
            except (Conflict, NotFound) as error:
                if resource_version and isinstance(error, Conflict):
                    raise
                self._known.pop(id, None)
                known = None
                continue
            if going:
                await self._removed(written)
                return written
            return self._remember_write(written)

    def recall(self, id: ActionId) -> TaskAction | None:
        return self._known.get(id)

    async def patch_all(self, patches: Sequence[tuple[TaskAction, MetadataPatch]]) -> Sequence[TaskAction]:
        slots = asyncio.Semaphore(AT_ONCE)

        async def one(action: TaskAction, patch: MetadataPatch) -> TaskAction | None:
            async with slots:
                with contextlib.suppress(NotFound, Conflict):
                    return await self.patch(action.id, patch, resource_version=action.metadata.resource_version)
            return None

        written = await asyncio.gather(*(one(*each) for each in patches))
        return [action for action in written if action is not None]

    async def patch_status(
        self,
        id: ActionId,
        status: TaskActionStatus,
        *,
        resource_version: str,
        events: Sequence[ActionEvent] = (),
        wait_reason: str | None = None,
    ) -> TaskAction:
        known = self._known.get(id) or await self.get(id)
        told = [*self.outbox.undelivered(id), *events]
        body = status_patch(status, resource_version, told)
        written = decode(await self._call("PATCH", known.metadata.name, body, subresource="status"))[0]
        self._remember_write(written)
        self._warn(written, events)
        if events or wait_reason is not None:
            await self.outbox.send(id, events, wait_reason)
        return written

    def _warn(self, action: TaskAction, events: Sequence[ActionEvent]) -> None:
        """Tell those who look at the cluster what went wrong."""
        for event in events:
            if found := warning(event):
                about = ObjectReference(API_VERSION, KIND, self._namespace, action.metadata.name, action.metadata.uid)
                self._recorder.warn(about, *found, event.occurred_at)

    async def apply_events(self, events: Sequence[ActionEvent]) -> None:
        await self._receiver.take(events, None)
        self._ended.update(event.id for event in events if event.phase.terminal and event.final)

    async def _tell_end(self, action: TaskAction) -> None:
        """Before an object goes: the end of an action that had none, unless it was told already."""
        if not action.terminal and action.id not in self._ended:
            await self.apply_events([aborted_event(action, self._now())])

    # -- deletion ----------------------------------------------------------------------------------------------------

    async def delete(
        self, id: ActionId, *, uid: str = "", resource_version: str = "", annotations: dict[str, str] | None = None
    ) -> None:
        known = None if uid or resource_version or annotations else self._known.get(id)
        if known is not None and known.terminal and not known.deleting and not self.outbox.undelivered(id):
            # Collected: a read for each would be a third of all requests, and the deletion has preconditions anyway.
            with contextlib.suppress(Conflict, NotFound):
                return await self._delete(known, {})
        while True:
            action = await self.get(id)
            metadata = action.metadata
            if resource_version and metadata.resource_version != resource_version:
                raise Conflict(f"action {id} is at version {metadata.resource_version}, not {resource_version}")
            if uid and metadata.uid != uid:
                raise Conflict(f"action {id} was deleted and recreated: its uid is {metadata.uid}, not {uid}")
            if action.deleting:
                return None
            if self.outbox.undelivered(id):
                raise Unavailable(f"action {id} cannot be deleted yet: its terminal phase has not been recorded")
            try:
                await self._delete(action, annotations or {})
            except Conflict:
                if resource_version:
                    raise
                continue
            except NotFound:
                pass
            return None

    async def _delete(self, action: TaskAction, annotations: dict[str, str]) -> None:
        """Raises Conflict when somebody else has changed the object since."""
        metadata = action.metadata
        if annotations:
            body = metadata_patch(MetadataPatch(annotations={**annotations}), metadata.resource_version)
            action = decode(await self._call("PATCH", metadata.name, body))[0]
            metadata = self._remember(action).metadata
        if not metadata.finalizers:
            await self._tell_end(action)
        preconditions = {"uid": metadata.uid, "resourceVersion": metadata.resource_version}
        options = {"propagationPolicy": "Background", "preconditions": preconditions}
        answer = await self._call("DELETE", metadata.name, msgspec.json.encode(options))
        if metadata.finalizers:
            self._remember(decode(answer)[0])  # it is there until they are gone
        else:
            await self._removed(action)

    async def _removed(self, action: TaskAction) -> None:
        """Ask for the deletion of what a live action owned when it went. The cluster's own collector does this too, but
        later, and it cannot say why. Of a finished one nothing lives any more, so that is left to the collector."""
        self._known.pop(action.id, None)
        self._ended.discard(action.id)
        if action.terminal:
            return
        notes = action.metadata.annotations
        inherited = {name: value for name in INHERITED if (value := notes.get(name))}
        children = await self.list(Selector(labels=((LABEL_OWNER, action.metadata.uid),)))
        await self._delete_all(children.items, inherited)

    async def _delete_all(self, actions: Sequence[TaskAction], annotations: dict[str, str]) -> None:
        slots = asyncio.Semaphore(AT_ONCE)

        async def one(action: TaskAction) -> None:
            async with slots:
                with contextlib.suppress(NotFound, Conflict):
                    await self.delete(action.id, uid=action.metadata.uid, annotations=annotations)

        async with asyncio.TaskGroup() as group:
            for action in actions:
                group.create_task(one(action))

    async def expired(self, before: str) -> Sequence[str] | None:
        return None

    async def remove(self, versions: Sequence[str]) -> int:
        return 0

    async def delete_run(self, run: RunId, *, annotations: dict[str, str] | None = None) -> int:
        found = [a for a in (await self.list(Selector(run=run))).items if not a.terminal and not a.deleting]
        await self._delete_all(found, annotations or {})
        return len(found)

    # -- events ------------------------------------------------------------------------------------------------------

    async def redeliver(self) -> int:
        """Send again the events that stand in statuses: whoever wrote them may have ended before they were delivered.
        To be called before an engine starts; returns how many."""
        count = 0
        path, token = TASKACTIONS.path(self._namespace), ""
        while True:
            try:
                page = await list_page(self._client, path, token=token)
            except (Gone, ApiError, Unreachable) as error:
                raise Unavailable(f"TaskActions cannot be listed: {error}") from error
            pending = [(action.id, events) for action, events in map(decode, page.items) if events]
            await asyncio.gather(*(self.outbox.send(*each) for each in pending))
            count += sum(len(events) for _, events in pending)
            token = page.token
            if not token:
                return count

    # -- calls -------------------------------------------------------------------------------------------------------

    def _remember(self, action: TaskAction) -> TaskAction:
        """Keep the newest state that was seen."""
        known, id = self._known, action.id
        old = known.pop(id, None)
        newer = old is not None and int(old.metadata.resource_version) > int(action.metadata.resource_version)
        known[id] = old if newer and old is not None else action
        if len(known) > KNOWN_OBJECTS:
            del known[next(iter(known))]
        return action

    def _remember_write(self, action: TaskAction) -> TaskAction:
        self._written[action.metadata.resource_version] = action
        if len(self._written) > RECENT_WRITES:
            del self._written[next(iter(self._written))]
        return self._remember(action)

    async def _call(self, method: str, name: str, body: bytes | None = None, *, subresource: str = "") -> bytes:
        options: dict[str, Any] = {"content_type": MERGE} if method == "PATCH" else {}
        path = TASKACTIONS.path(self._namespace, name, subresource)
        try:
            return await self._client.request(method, path, body=body, **options)
        except (ApiError, Unreachable) as error:
            raise _translated(error, f"{method} of TaskAction {name}") from error


def _translated(error: ApiError | Unreachable, what: str) -> StoreError:
    if isinstance(error, Unreachable):
        return Unavailable(str(error))
    if error.status == 404:
        return NotFound(f"{what}: {error}")
    if error.status in (409, 410):
        return Conflict(f"{what}: {error}")
    if error.status in (401, 403):
        return Unavailable(f"{what} is not allowed: {error}")
    return StoreError(f"{what} was refused: {error}")
