"""Names of SDK modules that the zygote imports ahead of tasks and apps, or runs."""

PROGRAMS = {"a0": "flyte._bin.runtime", "fserve": "flyte._bin.serve"}
"""The modules of the commands that run a task and an app. Each has a click command `main`."""
LOADERS = {
    "a0": ("flyte._internal.runtime.entrypoints", ("load_task", "load_pkl_task")),
    "fserve": ("flyte._bin.serve", ("load_app_env", "load_pkl_app_env")),
}
"""The SDK's functions that import the user's file, and that unpickle a notebook's code."""
ERROR_CONVERTERS = ("flyte._internal.runtime.convert", "flyte._internal.runtime.taskrunner")
"""The module that defines `convert_from_native_to_error`, and one that imports it by name."""
PRELOAD = (
    "flyte",
    "flyte.errors",
    "flyte.storage",
    "flyte.report",
    "flyte.remote",
    "flyte._bin.runtime",
    "flyte._initialize",
    "flyte._internal.controllers.remote",
    "flyte._internal.controllers.remote._controller",
    "flyte._internal.controllers.remote._client",
    "flyte._internal.resolvers.default",
    "flyte._internal.runtime.entrypoints",
    "flyte._internal.runtime.taskrunner",
    "flyte.remote._client.controlplane",
    # What these and their libraries import only when they are first used:
    "docstring_parser",
    "faulthandler",
    "flyte._utils.asyncify",
    "flyte.git",
    "flyte.remote._client.auth._interceptors.default_metadata",
    "flyte.remote._client.auth._interceptors.retry",
    "flyte.storage._parallel_reader",
    "flyte.types._pydantic_schema_plugin",
    "opentelemetry.metrics",
    "opentelemetry.propagate",
    "opentelemetry.trace",
    "pydantic._internal._dataclasses",
    "pydantic.type_adapter",
    "pyqwest._glue",
)
"""A fork needs the first six. The others only save time, and are skipped if missing."""
IF_INSTALLED = ("sniffio",)
"""The SDK's HTTP client imports these where they exist."""
APP_PRELOAD = (
    "flyte._bin.serve",
    "flyte.app",
    "flyte.app._parameter",
    "flyte.app.extras",
    "flyte._internal.resolvers.app_env",
)
"""What apps import besides. Skipped if missing."""
DATA_FRAME_HANDLERS = "flyte.io._dataframe.basic_dfs"
"""Imported by the first use of a DataFrame."""
