"""What the scripts around a raw container are told (runner.py), wherever it runs."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any

from flyteidl2.task.common_pb2 import Inputs
from google.protobuf.message import DecodeError

from wingbeat.execution import BadArguments, TaskExecutionContext, render_inputs
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.storage import ObjectMissing, Storage

MOST_INPUT_BYTES = 16 << 20


def data_config(template: Any) -> Any | None:
    """What a task says of its inputs and outputs as files; None where its command reads and writes them itself."""
    for holder in (template.container, template.k8s_pod):
        if holder.data_config.enabled:
            return holder.data_config
    return None


def data_request(context: TaskExecutionContext, data: Any) -> dict[str, Any]:
    """`data` is its `core.DataLoadingConfig`."""
    return {
        "inputs": context.input_uri,
        "outputs": context.paths.prefix,
        "raw_data": context.paths.raw_data,
        "input_path": data.input_path or "/var/inputs",
        "output_path": data.output_path or "/var/outputs",
        "format": data.LiteralMapFormat.Name(data.format),
        "named_files": data.file_input_layout == data.NAMED_DIR,
        "interface": base64.b64encode(context.template.interface.SerializeToString()).decode(),
    }


async def with_inputs(storage: Storage, context: TaskExecutionContext, args: list[str]) -> list[str]:
    """A command line with the inputs that it names (`{{.inputs.name}}`). Raises PermanentPluginError."""
    return (await input_renderer(storage, context, args))(args)


async def input_renderer(
    storage: Storage, context: TaskExecutionContext, args: list[str]
) -> Callable[[list[str]], list[str]]:
    """A function that inserts the inputs into `args` or parts of them. Both raise PermanentPluginError."""
    if not any("inputs." in arg.lower() for arg in args):
        return list

    def refused(error: Exception) -> PermanentPluginError:
        return PermanentPluginError("BadTaskSpecification", f"action {context.id}: {error}")

    def insert(words: list[str]) -> list[str]:
        try:
            return render_inputs(words, {named.name: named.value for named in inputs.literals})
        except BadArguments as error:
            raise refused(error) from error

    try:
        inputs = Inputs.FromString(await storage.get(context.input_uri, limit=MOST_INPUT_BYTES))
    except (ObjectMissing, DecodeError, ValueError) as error:
        raise refused(error) from error
    return insert
