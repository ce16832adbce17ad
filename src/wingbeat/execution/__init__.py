"""The context that a plugin receives for one attempt: its identity, storage paths and environment variables.

`fields/` lists the request fields that are ignored or refused. Review it when you upgrade flyteidl2.
"""

from wingbeat.execution.arguments import BadArguments, literal_text, render_inputs
from wingbeat.execution.context import TaskExecutionContext
from wingbeat.execution.discovery import go_lower, host_pattern, name_suffix, path_pattern
from wingbeat.execution.environment import ADDRESS_VARIABLES, Contract, app_environment, task_environment
from wingbeat.execution.paths import AttemptPaths, BadOutputBase, attempt_paths, output_prefix, shard
from wingbeat.execution.quotas import ResourceManager
from wingbeat.execution.templates import per_retry_key, render

__all__ = [
    "ADDRESS_VARIABLES",
    "AttemptPaths",
    "BadArguments",
    "BadOutputBase",
    "Contract",
    "ResourceManager",
    "TaskExecutionContext",
    "app_environment",
    "attempt_paths",
    "go_lower",
    "host_pattern",
    "literal_text",
    "name_suffix",
    "output_prefix",
    "path_pattern",
    "per_retry_key",
    "render",
    "render_inputs",
    "shard",
    "task_environment",
]
