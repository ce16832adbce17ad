"""The server plugin: polls for the file, and succeeds with its contents."""

from pathlib import Path

from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Inputs, Outputs

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import BasePlugin, PermanentPluginError, Transition
from wingbeat.plugins.loading import CommonServices
from wingbeat.resources import PluginPhase

POLL_SECONDS = 1.0


class FileSensorPlugin(BasePlugin):
    id = "file-sensor"
    task_types = ("file-sensor",)

    def __init__(self, services: CommonServices) -> None:
        self._storage = services.storage

    async def handle(self, context: TaskExecutionContext) -> Transition:
        # Only the state survives a server restart.
        state = context.state or {"v": self.state_version, "path": await self._path(context), "looks": 0}
        path = Path(state["path"])
        if not path.is_file():
            return Transition(
                phase=PluginPhase.RUNNING,
                reason=f"waiting for {path}",
                state={**state, "looks": state["looks"] + 1},
                check_after=dict(context.template.custom.items()).get("poll_seconds", POLL_SECONDS),
            )
        outputs = Outputs()
        text = Literal()
        text.scalar.primitive.string_value = path.read_text()
        outputs.literals.add(name="o0", value=text)
        await self._storage.put(context.paths.outputs, outputs.SerializeToString())
        return Transition(phase=PluginPhase.SUCCESS, output_uri=context.paths.prefix)

    async def _path(self, context: TaskExecutionContext) -> str:
        inputs = Inputs.FromString(await self._storage.get(context.input_uri))
        values = {named.name: named.value.scalar.primitive.string_value for named in inputs.literals}
        if not values.get("path", "").startswith("/"):
            # A retry would not help, so fail permanently.
            raise PermanentPluginError("BadPath", f"{context.id}: {values.get('path')!r} must be an absolute path")
        return values["path"]


def make(services: CommonServices) -> FileSensorPlugin:
    """The entry point."""
    return FileSensorPlugin(services)
