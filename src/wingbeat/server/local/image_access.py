"""What image builds and confined container tasks get of this machine."""

from __future__ import annotations

import contextlib
import functools
import os
import re
from collections.abc import Mapping
from pathlib import Path

from wingbeat.images import pythons
from wingbeat.images.inherited import NAMES_INDEX_FILES, build_variables, local_paths
from wingbeat.images.isolation import BASE_CACHE, BuildIsolation
from wingbeat.machine import Mount
from wingbeat.machine.launch.variables import host_variables
from wingbeat.plugins.container.confined import Confined
from wingbeat.plugins.process import Places
from wingbeat.server.local import bucket_access
from wingbeat.server.local.caches import BUILDS, Caches
from wingbeat.server.local.folder import DataFolder
from wingbeat.server.local.index_logins import copy_logins, index_hosts
from wingbeat.server.local.sandboxes import hidden_from_sandboxes, program_paths
from wingbeat.settings.model import Settings
from wingbeat.storage import access_variables

_HOST_ONLY = re.compile(
    r"TMPDIR|XDG_.*|(DOCKER|CONTAINERS?)_.*|REGISTRY_AUTH_FILE|(UV|PIP|POETRY).*(CACHE|TOOL).*_DIR|"
    r"UV_PUBLISH_.*|POETRY_PYPI_TOKEN_.*"
)


def build_access(settings: Settings) -> tuple[dict[str, str], BuildIsolation | None]:
    """The builder's private variables, and its isolation under `--isolation sandbox`."""
    variables = build_variables(os.environ) | pythons.search_variables()
    if settings.isolation != "sandbox":
        return variables | access_variables(settings.storage_uri, os.environ), None
    # Apart from the projects' download caches, which their tasks can write.
    caches, managed = Caches(settings.data_dir).root / BUILDS, pythons.managed_folder()
    caches.mkdir(mode=0o700, parents=True, exist_ok=True)
    with contextlib.suppress(OSError):  # Then no Python can be fetched, and the build says so.
        managed.mkdir(parents=True, exist_ok=True)
    variables = {name: value for name, value in variables.items() if not _HOST_ONLY.fullmatch(name)}
    variables |= {name: os.environ[name] for name in ("XDG_CONFIG_HOME",) if name in os.environ}
    files, lines = _index_configuration(variables)
    named = {path for path in (*files, *local_paths(lines)) if path.is_absolute() and not path.is_relative_to("/dev")}
    configuration = {path: path for path in sorted(named) if os.access(path, os.R_OK)}
    mirrors = [value for name, value in variables.items() if name.endswith("_MIRROR")]
    configuration |= copy_logins(index_hosts([*lines, *mirrors]), variables, settings.data_dir)
    writable = (settings.data_dir / "images", caches, managed)
    sources = configuration | {path: path for path in (Path("/var/lib/dpkg"), *writable)}
    isolation = BuildIsolation(
        mounts=tuple(Mount(os.path.realpath(source), str(path), path in writable) for path, source in sources.items()),
        options=(
            f"--isolated={caches}",
            *(f"--hidden={path}" for path in [settings.storage_folder] if path),
            *(f"--configuration={path}" for path in configuration),
        ),
        per_project=settings.auth,
    )
    paths = {"HOME": Path.home(), "UV_PYTHON_INSTALL_DIR": managed, "UV_CACHE_DIR": caches / BASE_CACHE}
    variables |= {name: str(path) for name, path in paths.items()}
    return variables | bucket_access.shared_keys(settings), isolation


def _index_configuration(variables: Mapping[str, str]) -> tuple[list[Path], list[str]]:
    """The configuration files of uv and pip, and their lines and the variables that can name indexes and files."""
    home = Path.home()
    folder = Path(variables.get("XDG_CONFIG_HOME") or home / ".config")
    files = [folder / "uv/uv.toml", folder / "pip/pip.conf", home / ".pip/pip.conf"]
    files += [Path("/etc", name) for name in ("uv/uv.toml", "xdg/uv/uv.toml", "pip.conf")]
    files += [Path(variables[name]) for name in ("UV_CONFIG_FILE", "PIP_CONFIG_FILE") if variables.get(name)]
    lines = [value for name, value in variables.items() if NAMES_INDEX_FILES.search(name)]
    for file in files:
        with contextlib.suppress(OSError):
            text = file.read_text(errors="replace")
            lines += [line for line in text.splitlines() if not re.match(r"\s*([#;]|[\w-]*dir\s*=)", line)]
    return files, lines


def confined_containers(settings: Settings, folder: DataFolder, images: Places) -> Confined:
    sandboxed = settings.isolation == "sandbox"
    certificates = [x for name, x in host_variables().items() if NAMES_INDEX_FILES.search(name) and x.startswith("/")]
    return Confined(
        images=images,
        programs=functools.cache(lambda: [*program_paths(str(settings.python)), *certificates]),
        hidden=hidden_from_sandboxes(settings, folder),
        sandboxed=sandboxed,
        network=sandboxed and settings.auth,
        built_images=settings.containers != "host" and settings.images not in ("podman", "docker"),
        bucket_variables=bucket_access.VARIABLES,
    )
