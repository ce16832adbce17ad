"""`echo`: the inputs are the outputs. For trying out a back end."""

from __future__ import annotations

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.base import BasePlugin
from wingbeat.plugins.inplace.inputs import read_inputs, succeed
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.storage import Storage


class EchoPlugin(BasePlugin):
    """Outputs take the input of their own name; where names differ, the first input is the first output, and so on, in
    the order of the alphabet."""

    id = "echo"
    task_types: tuple[str, ...] = ("echo",)

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    async def handle(self, context: TaskExecutionContext) -> Transition:
        inputs = await read_inputs(self._storage, context)
        names = sorted(variable.key for variable in context.template.interface.outputs.variables)
        if len(names) > len(inputs):
            raise PermanentPluginError(
                "BadTaskSpecification",
                f"{context.id} echoes {len(inputs)} inputs and has {len(names)} outputs: give it an input for each",
            )
        given = names if set(names) <= inputs.keys() else sorted(inputs)
        outputs = {name: inputs[source] for name, source in zip(names, given, strict=False)}
        return await succeed(self._storage, context, outputs)
