"""The queue that a task names for itself, which holds however the task is started."""

from __future__ import annotations

import ast
import asyncio
import re

from cachetools import LRUCache
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.control.data import bundles
from wingbeat.control.data.blobs import bundle_uri
from wingbeat.control.data.images import is_build
from wingbeat.control.deployments.tasks import find_spec
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.settings import ControlSettings
from wingbeat.database import Database
from wingbeat.resources import TaskId
from wingbeat.resources.taskaction import ANNOTATION_LIMITED_QUEUES
from wingbeat.scheduling.queues import configured_name
from wingbeat.sdk.runtime.queues import QUEUE_KEY
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, StorageUnavailable

_QUEUE_ARGUMENT = re.compile(rb"\bqueue\b[\"'\s]*(?:=\s*f?[\"']([\w./-]+)|[=:])")
"""Its group is the queue's name, if that is a literal."""
_DECLARATIONS = re.compile(r"\w*Environment|task|clone_with")
"""The calls that give a task its own queue."""
_COMPUTED = "?"
"""In place of the name of a queue that such a call gets from an expression, which may depend on who deploys it."""
_REMEMBERED = 1000


def queue_of_root(own: str, run_queue: str, settings: ControlSettings) -> str:
    """The run's queue replaces the task's `own`, unless that would lift a limit or a rate. A key of it lifts none."""
    name = configured_name(own, settings.queues)
    if name not in settings.limited_queues or run_queue.startswith(f"{own}/"):
        return run_queue
    return own


def check_in_task(template: TaskTemplate, settings: ControlSettings) -> dict[str, str]:
    """Annotations for an action that was given no queue. Only its process can see a queue that was not sent."""
    if QUEUE_KEY in template.config or not settings.limited_queues:
        return {}
    return {ANNOTATION_LIMITED_QUEUES: ",".join(sorted(settings.limited_queues))}


def _queues_in(source: bytes) -> set[str]:
    names = {name.decode() for name in _QUEUE_ARGUMENT.findall(source)}
    try:
        nodes = ast.walk(ast.parse(source)) if names else ()
    except (SyntaxError, ValueError, RecursionError, MemoryError):  # It may be for a newer Python.
        return names
    for call in (node for node in nodes if isinstance(node, ast.Call)):
        is_computed = any(each.arg == "queue" and not isinstance(each.value, ast.Constant) for each in call.keywords)
        if is_computed and _DECLARATIONS.fullmatch(getattr(call.func, "attr", getattr(call.func, "id", ""))):
            names.add(_COMPUTED)
    return names


class LostQueues:
    """Finds the deployed tasks whose queue the server never learnt, because the client's SDK was not patched.

    A task whose code names a queue with a limit or a rate, or computes what may be one, is refused. Code that only may
    name a queue gets a warning, because `queue = ...` is common in other senses; see `check_in_task` for it. A bundle
    never changes, so each is read once.
    """

    def __init__(self, db: Database, storage: Storage, settings: ControlSettings) -> None:
        self._db = db
        self._storage = storage
        self._settings = settings
        self._named: LRUCache[str, set[str]] = LRUCache(_REMEMBERED)

    async def warnings(self, task: TaskId | None, template: TaskTemplate) -> list[str]:
        """For a task that is started without a queue. Raises InvalidRequest."""
        if QUEUE_KEY in template.config or not self._settings.queues or task is None or is_build(template):
            return []
        if await self._db.read(lambda c: find_spec(c, task)) is None or not (named := await self._queues(template)):
            return []
        cause = (
            f"version {task.version} was deployed without the client plugin of Wingbeat 0.5 or later, and the SDK "
            "alone does not send it; install the plugin, and deploy the task again"
        )
        for name in sorted(named):
            if name and configured_name(name, self._settings.queues) in self._settings.limited_queues:
                raise InvalidRequest(
                    f"the code of task {task.name} names the queue {name!r}, whose limit would not apply: {cause}. "
                    "Or name a queue for this run or call"
                )
        if _COMPUTED in named and self._settings.limited_queues:
            raise InvalidRequest(
                f"the code of task {task.name} computes a queue, whose limit would not apply: {cause}. "
                "Or name a queue for this run or call"
            )
        return [f"if task {task.name} names a queue, that queue does not apply: {cause}"]

    async def _queues(self, template: TaskTemplate) -> set[str]:
        """Those that the task's code names. An empty name stands for any that cannot be told."""
        if not (uri := bundle_uri(template)):
            return {""}
        if uri not in self._named:
            try:
                found, complete = await asyncio.to_thread(bundles.find_in_source, self._storage, uri, _queues_in)
            except (ObjectMissing, OutsideStorage, StorageUnavailable):
                return {""}
            self._named[uri] = found | (set() if complete else {""})
        return self._named[uri]
