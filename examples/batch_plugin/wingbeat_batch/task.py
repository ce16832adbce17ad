"""SDK extension: tasks in an environment with `plugin_config=Batch()` have the type `batch`."""

from dataclasses import dataclass

from flyte.extend import AsyncFunctionTaskTemplate, TaskPluginRegistry


@dataclass
class Batch:
    """Selects the plugin. It has no settings."""


@dataclass(kw_only=True)
class BatchTask(AsyncFunctionTaskTemplate):
    plugin_config: Batch
    task_type: str = "batch"


TaskPluginRegistry.register(Batch, BatchTask)
