"""The server's side: looks for the file now and then, and succeeds with its text."""

from pathlib import Path

from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Inputs, Outputs

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import PermanentPluginError, Transition
from wingbeat.plugins.loading import Services
from wingbeat.resources import PluginPhase

LOOK_SECONDS = 1.0


class FileSensorPlugin:
    id = "file-sensor"
    task_types = ("file-sensor",)
    state_version = 1

    def __init__(self, services: Services) -> None:
        self._storage = services.storage

    async def handle(self, context: TaskExecutionContext) -> Transition:
        # What is in the state is found again after a restart of the server; nothing else is.
        state = context.state or {"v": self.state_version, "path": await self._path(context), "looks": 0}
        path = Path(state["path"])
        if not path.is_file():
            return Transition(
                phase=PluginPhase.RUNNING,
                reason=f"waiting for {path}",
                state={**state, "looks": state["looks"] + 1},
                check_after=LOOK_SECONDS,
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
            # No retry can mend it, so it ends the action at once.
            raise PermanentPluginError("BadPath", f"{context.id} waits for {values.get('path')!r}: give a whole path")
        return values["path"]

    async def abort(self, context: TaskExecutionContext) -> None:
        """Nothing runs."""

    async def finalize(self, context: TaskExecutionContext) -> None:
        """Nothing is held."""


def make(services: Services) -> FileSensorPlugin:
    """The entry point."""
    return FileSensorPlugin(services)
