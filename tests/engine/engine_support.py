"""A real store with a controller, and a plugin whose work is done by the test."""

from __future__ import annotations

import asyncio
import datetime as dt
import functools
from typing import Any

from flyteidl2.core import tasks_pb2

from wingbeat.database import Records
from wingbeat.engine import Controller, Policy
from wingbeat.engine.collector import finalized
from wingbeat.execution import TaskExecutionContext, attempt_paths
from wingbeat.plugins import PluginRegistry, Transition
from wingbeat.resources import (
    ActionPhase,
    ActionRecord,
    ErrorInfo,
    ObjectMeta,
    OwnerReference,
    PluginPhase,
    RunId,
    TaskAction,
    TaskActionSpec,
)
from wingbeat.resources.taskaction import LABEL_ORG
from wingbeat.stores import SqlStore

RUN = RunId("local", "p", "d", "r1")


class Handmade:
    """A plugin that launches by name and reports what the test says."""

    id = "handmade"
    task_types = ("python",)
    state_version = 1

    def __init__(self) -> None:
        self.launched: dict[str, int] = {}
        self.say: dict[tuple[str, int], list] = {}
        self.aborted: list[str] = []
        self.finalized: list[str] = []

    async def handle(self, context: TaskExecutionContext) -> Transition:
        if context.state is None:
            name = f"{context.id.action}/{context.attempt}/{context.generation}"
            return Transition(phase=PluginPhase.QUEUED, state={"name": name}, again=True)
        name = context.state["name"]
        self.launched.setdefault(name, 0)
        reports = self.say.get((context.id.action, context.attempt), [])
        if not reports:
            return Transition(phase=PluginPhase.RUNNING)
        report = reports.pop(0) if len(reports) > 1 else reports[0]
        if isinstance(report, Exception):
            raise report
        return report

    async def abort(self, context: TaskExecutionContext) -> None:
        if context.state:
            self.aborted.append(context.state["name"])

    async def finalize(self, context: TaskExecutionContext) -> None:
        if context.state:
            self.finalized.append(context.state["name"])


def build_context(action, state, template, now, root: str = "/data") -> TaskExecutionContext:
    paths = attempt_paths(
        action.id,
        base=action.spec.run_output_base,
        namespace="flyte",
        attempt=action.attempt,
        raw_data_prefix=f"{root}/raw",
        root=root,
    )
    return TaskExecutionContext(
        action=action,
        template=template,
        attempt=action.attempt,
        generation=state.generation,
        max_attempts=3,
        input_uri=action.spec.input_uri,
        paths=paths,
        run_start_time=now,
        environment={},
        state=state.plugin,
        now=now,
    )


def new_action(
    name: str,
    *,
    parent: TaskAction | None = None,
    retries: int = 0,
    kind: str = "task",
    root: str = "/data",
    cache_key: str = "",
    metadata: dict | None = None,
) -> TaskAction:
    """`metadata` are fields of the task's metadata."""
    template = tasks_pb2.TaskTemplate(type="python", metadata=tasks_pb2.TaskMetadata(**(metadata or {})))
    template.metadata.retries.retries = retries
    owner = [OwnerReference(name=parent.metadata.name, uid=parent.metadata.uid)] if parent else []
    return TaskAction(
        metadata=ObjectMeta(name=f"r1-{name}", namespace="flyte", labels={LABEL_ORG: "local"}, owner_references=owner),
        spec=TaskActionSpec(
            run_name="r1",
            project="p",
            domain="d",
            action_name=name,
            task_type="python",
            action_type=kind,
            parent_action_name=parent.spec.action_name if parent else None,
            input_uri=f"{root}/i/inputs.pb",
            run_output_base=f"{root}/runs/r1",
            cache_key=cache_key,
            task_template=template.SerializeToString(),
        ),
    )


class World:
    def __init__(self, database, plugin: Handmade) -> None:
        self.database = database
        self.records = Records(database)
        self.store = SqlStore(database)
        self.plugin = plugin
        self.controller = self.new_controller()

    def new_controller(self, *, root: str = "/data", **parts: Any) -> Controller:
        return Controller(
            self.store,
            PluginRegistry([self.plugin]),
            functools.partial(build_context, root=root),
            **{"policy": Policy(system_backoff=0.001), **parts},
        )

    async def create(self, action: TaskAction) -> TaskAction:
        record = ActionRecord(
            id=action.id, parent=action.spec.parent_action_name or "", created_at=dt.datetime.now(dt.UTC)
        )
        return await self.store.create(action, record=record)

    async def until(self, check, what: str):
        """Wait for records to change until `check` holds."""
        changed = asyncio.Event()
        end = self.database.subscribe("records", lambda _: changed.set())
        try:
            async with asyncio.timeout(10):
                while True:
                    changed.clear()
                    result = await check()
                    if result:
                        return result
                    try:
                        await asyncio.wait_for(changed.wait(), 0.2)
                    except TimeoutError:
                        pass
        except TimeoutError:
            raise AssertionError(f"never: {what}") from None
        finally:
            end()

    async def settled(self, name: str) -> bool:
        """Whether the engine has nothing left to do for it."""
        return finalized(await self.store.get(RUN.action(name)))

    async def phase(self, name: str, phase: ActionPhase) -> ActionRecord:
        async def check():
            record = await self.records.get(RUN.action(name))
            return record if record.phase is phase else None

        return await self.until(check, f"{name} is {phase.name}")


SUCCESS = Transition(phase=PluginPhase.SUCCESS, output_uri="/data/o")
USER = Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=ErrorInfo(message="boom", code="ValueError", kind="USER"))
