"""Which server, project and domain a command means.

Options come first, then WINGBEAT_* variables, then the configuration of `flyte`, and last the default data folder.
A configuration supplies the project, the domain and the login only for the server that it names.
"""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from wingbeat.cli.client_config import configured_endpoint, read_config
from wingbeat.cli.errors import EXIT_USAGE, CliError
from wingbeat.cli.flyte_config import FlyteConfig
from wingbeat.cli.options import folder_of, settings_of
from wingbeat.sdk.client.server_hints import DATA_DIR_KEY
from wingbeat.server.local.folder import DataFolder
from wingbeat.server.web.gate import is_loopback


@dataclass(frozen=True)
class Target:
    """The server at `endpoint`, or without one, that of `folder`. `config` never names another server."""

    endpoint: str
    folder: DataFolder
    config: FlyteConfig
    project: str
    domain: str
    configured: bool = False
    """Whether the configuration of `flyte` selected the server."""


def find_target(values: Mapping[str, Any], *, follow_flyte: bool) -> Target:
    """Without `follow_flyte`, the configuration of `flyte` does not select the server. Raises CliError."""
    given = values.get("config")
    own = FlyteConfig.read(given) if given and "admin" in read_config(given) else None
    settings = settings_of({**values, "config": None} if own else dict(values))
    folder, endpoint = DataFolder(settings.data_dir), (values.get("endpoint") or "").rstrip("/")
    by_variable = os.environ.get("WINGBEAT_DATA_DIR") or os.environ.get("WINGBEAT_CONFIG")
    may_select = not (endpoint or values.get("data_dir")) and (own or (follow_flyte and not (given or by_variable)))
    if may_select and (config := own or FlyteConfig.find()).endpoint:
        endpoint, configured = config.endpoint, True
        folder = _folder_of(config) or folder
    else:
        config, configured = _config_for(endpoint, folder, own), False
    if endpoint and not _address(endpoint):
        origin = f" (from {config.origin})" if configured else ""
        message = f"{endpoint!r}{origin} is not a server URL; expected one such as http://wingbeat:8090"
        raise CliError(message, "wingbeat apps --help", EXIT_USAGE)
    served = {} if endpoint else read_config(folder.client_config).get("task") or {}

    def choose(name: str, setting: str, value: str) -> str:
        if settings.origins[setting].startswith(("--", "WINGBEAT_")):
            return value
        return config.text(f"task.{name}") or (settings.origins[setting] == "default" and served.get(name)) or value

    project = choose("project", "project", settings.project)
    domain = values.get("domain") or choose("domain", "domains", settings.domains[0])
    return Target(endpoint, folder, config, project, domain, configured)


def configured_elsewhere(values: Mapping[str, Any]) -> str:
    """For a command that does not follow `flyte`: the option that selects flyte's server, if that is another."""
    with contextlib.suppress(CliError):
        target = find_target(values, follow_flyte=True)
        if target.configured and target.folder.path != folder_of({}).path:
            return shlex.join(["--data-dir", str(target.folder.path)])
        if target.configured and not serves(target.folder, target.endpoint):
            return f"--endpoint {target.endpoint}"
    return ""


def serves(folder: DataFolder, endpoint: str) -> bool:
    """Whether that is where the folder's server listens, or listened last."""
    known = [configured_endpoint(folder.client_config)]
    if info := folder.server():
        known += [info.endpoint, info.client_url]
    return bool(address := _address(endpoint)) and address in map(_address, known)


def _address(endpoint: str) -> tuple[str, int] | None:
    """The host and port, because a server with TLS also accepts plain requests from its own machine."""
    with contextlib.suppress(ValueError):
        url = urlsplit(endpoint)
        if url.scheme in ("http", "https") and url.hostname:
            host = "localhost" if url.hostname in ("127.0.0.1", "::1") else url.hostname
            return host, url.port or (443 if url.scheme == "https" else 80)
    return None


def _folder_of(config: FlyteConfig) -> DataFolder | None:
    """The data folder that a configuration was written for, if it says."""
    if config.path and (folder := DataFolder(config.path.resolve().parent)).is_ours():
        return folder
    recorded = config.content.get(DATA_DIR_KEY)
    if not isinstance(recorded, str):
        return None
    folder = DataFolder(Path(recorded))
    return folder if serves(folder, config.endpoint) or is_local(config.endpoint) else None


def is_local(endpoint: str) -> bool:
    address = _address(endpoint)
    return address is not None and is_loopback(address[0])


def _config_for(endpoint: str, folder: DataFolder, own: FlyteConfig | None) -> FlyteConfig:
    """For a server that something else has selected. A damaged file does not matter then."""
    for config in [own] if own else _readable_configs():
        with contextlib.suppress(CliError):
            named = config.endpoint
            if _address(named) == _address(endpoint) if endpoint else serves(folder, named):
                return config
            if not named and (config.get("task.project") or config.get("task.domain")):
                return config
    return FlyteConfig()


def _readable_configs() -> Iterator[FlyteConfig]:
    with contextlib.suppress(CliError):
        yield FlyteConfig.find()
    if activated := os.environ.get("FLYTECTL_CONFIG"):  # A project's own file may hide it.
        with contextlib.suppress(CliError):
            yield FlyteConfig.read(Path(activated))
