"""SDK extension: tasks in an environment with `plugin_config=FileSensor()` have the type `file-sensor`."""

from dataclasses import asdict, dataclass
from typing import Any

from flyte.extend import AsyncFunctionTaskTemplate, TaskPluginRegistry
from flyte.models import SerializationContext


@dataclass
class FileSensor:
    """Configures tasks that take `path: str` and return the file's contents once it exists."""

    poll_seconds: float = 1.0


@dataclass(kw_only=True)
class FileSensorTask(AsyncFunctionTaskTemplate):
    plugin_config: FileSensor
    task_type: str = "file-sensor"

    def custom_config(self, sctx: SerializationContext) -> dict[str, Any]:
        """The plugin receives this as `context.template.custom`."""
        return asdict(self.plugin_config)


TaskPluginRegistry.register(FileSensor, FileSensorTask)
