"""Released helpers for Click commands that run on a cluster."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from wingbeat.cli.cluster import cluster_settings
from wingbeat.cli.errors import EXIT_USAGE, CliError
from wingbeat.cli.options import setting_options
from wingbeat.sdk.commands import command
from wingbeat.server.config.fields import NAMES
from wingbeat.server.config.settings import Settings, SettingsError

_SHARED = [name for name in NAMES["controller"] if name in NAMES["serve"] and name not in ("host", "port")]
cluster_options = setting_options(*_SHARED, command="controller")


@contextmanager
def on_cluster(values: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Like `cluster_settings`, for programs that use the released `ClusterSettings`: yields its fields."""
    with cluster_settings(values, "controller") as settings:
        from wingbeat._legacy.cluster import ClusterSettings  # needs the `kubernetes` extra
        from wingbeat.scheduling.budget import Queue

        fields = {name: value for name, value in values.items() if name not in (*_SHARED, "config")}
        fields |= {name: getattr(settings, name) for name in _SHARED if name in ClusterSettings.__struct_fields__}
        fields["queues"] = {name: Queue(*given) for name, given in settings.limits_by_queue.items()}
        yield fields | {"log_links": settings.links_by_name, "pods": settings.pod_file, "identity": settings.identity}


def pod_settings(path: Path, usage: str) -> Any:
    try:
        return Settings.model_validate({"pods": path}).pod_file
    except SettingsError as error:
        raise CliError(str(error), usage, EXIT_USAGE) from None


def pasted(line: str, *options: str | Path) -> str:
    """A command line with its program as this shell finds it, and `options` for the program itself."""
    name, _, others = line.partition(" ")
    if name.startswith("'"):  # a quoted path, which must not be quoted again
        return line
    return " ".join(filter(None, (command(name, *options), others)))
