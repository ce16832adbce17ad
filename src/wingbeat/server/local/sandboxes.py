"""What sandboxes see of this machine under `--isolation sandbox`, besides the system's folders."""

from __future__ import annotations

import functools
import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

import wingbeat
from wingbeat.images import pythons
from wingbeat.machine import Mount
from wingbeat.machine.launch.variables import host_variables, named_paths
from wingbeat.machine.pool.sandboxes import CACHES, Forward, Sandboxes
from wingbeat.machine.protocol import Scope
from wingbeat.machine.sandbox import destinations, layout
from wingbeat.resources import DEFAULT_ORG
from wingbeat.sdk.filesystem.walker import restore_folder
from wingbeat.server.local.bucket_access import shared_keys
from wingbeat.server.local.caches import Caches
from wingbeat.server.local.confinement import private_files
from wingbeat.server.local.folder import DataFolder
from wingbeat.server.local.isolation import find_slirp4netns
from wingbeat.server.local.sandbox_storage import restore_storage_access, storage_mounts
from wingbeat.settings.model import Settings
from wingbeat.settings.shares import SharedPath, parse_paths, ports_of
from wingbeat.storage.access import access_variables, credential_files, endpoints

_ASK_PATHS = "import json, sys; print(json.dumps([sys.prefix, sys.base_prefix, *sys.path]))"


def sandboxes(settings: Settings, folder: DataFolder, own_ports: Callable[[str], list[Forward]]) -> Sandboxes:
    """`own_ports` returns the server's listeners for a project."""
    paths = parse_paths(settings.share)
    hidden_paths = hidden_from_sandboxes(settings, folder)
    # The store's own endpoint is for tasks that have keys of their own.
    urls = [urlsplit(each) for each in endpoints(access_variables(settings.storage_uri, os.environ))]
    named = _named_by_variables(shared_keys(settings))
    programs = functools.cache(lambda: [*program_paths(str(settings.python)), *named])

    def shared(project: str) -> list[SharedPath]:
        return sorted((each for each in paths if each.project in ("", project)), key=lambda each: each.writable)

    def mounts(interpreter: str, scope: Scope) -> list[Mount]:
        caches = Caches(folder.path).root / scope.project
        caches.mkdir(mode=0o700, parents=True, exist_ok=True)
        # By name alone: an image's commands can change the links and files in its environment.
        built = {Path(interpreter).parent.parent, *(Path(each).parent for each in scope.command_folders)}
        read_only = [*programs(), *(str(each) for each in built if each.parent == folder.path / "images" / "envs")]
        return [
            *(mount for path in read_only for mount in _mounts_of(path)),
            *(mount for each in shared(scope.project) for mount in _mounts_of(each.path, each.writable)),
            Mount(os.path.realpath(caches), layout.CACHES, True),
            *storage_mounts(settings, scope),
        ]

    def restore_access(scope: Scope) -> None:
        restore_storage_access(settings, scope)
        for name in (".", *(name for name, _ in CACHES.values())):
            restore_folder(os.path.realpath(Caches(folder.path).root / scope.project), name)

    def forwards(project: str) -> list[Forward]:
        return [
            *own_ports(project),
            *(Forward(url.hostname, url.port) for url in urls if url.hostname and url.port),
            *(Forward(*each) for each in ports_of(project, settings.share_port)),
        ]

    revision = [settings.share, settings.auth, settings.storage_uri, settings.domains, hidden_paths, named]
    return Sandboxes(
        slirp4netns=find_slirp4netns() or "slirp4netns",
        default=Scope(DEFAULT_ORG, settings.project),
        revision=hashlib.sha256(json.dumps(revision).encode()).hexdigest(),
        mounts=mounts,
        shared=lambda project: [each.path for each in shared(project)],
        forwards=forwards,
        hidden=hidden_paths,
        restore_access=restore_access,
    )


def webhook_refusal(settings: Settings, project: str, address: str, port: int) -> str:
    """The server's own ports are closed too, because they would take the request for one of the server's user."""
    return destinations.refusal(ports_of(project, settings.share_port), address, port)


def shown_in_sandboxes(settings: Settings, folder: DataFolder) -> Callable[[str, str], bool]:
    """Returns whether all sandboxes of a project have the host's file at a path. Stored data depends on the run."""
    shares, hidden = parse_paths(settings.share), hidden_from_sandboxes(settings, folder)
    programs = functools.cache(lambda: program_paths(str(settings.python)))

    def shows(project: str, path: str) -> bool:
        mounted = [*(each.path for each in shares if each.project in ("", project)), *programs()]
        targets = {mount.target for each in mounted for mount in _mounts_of(each)}
        real = os.path.realpath(path)
        if ".." in path.split("/") or any(layout.is_below(real, each) for each in hidden):
            return False
        return all(any(layout.is_below(form, each) for each in targets) for form in (path, real))

    return shows


def hidden_from_sandboxes(settings: Settings, folder: DataFolder) -> tuple[str, ...]:
    hidden = [*private_files(settings), folder.runtime_dir, *filter(None, [settings.storage_folder])]
    if not settings.share_bucket_keys:
        hidden += map(Path, credential_files(access_variables(settings.storage_uri, os.environ)))
    return tuple(sorted({os.path.realpath(path) for path in hidden}))


def _mounts_of(path: str, writable: bool = False) -> list[Mount]:
    """For a path that the administrator controls: where it is, and where a link calls it."""
    real = os.path.realpath(path)
    return [Mount(real, target, writable) for target in {real, os.path.normpath(path)}]


def program_paths(python: str) -> list[str]:
    """Wingbeat, the server's and the tasks' Python with their packages, and the Pythons that images may be built on."""
    found = {str(Path(wingbeat.__file__).parent)}
    for interpreter in {python, sys.executable}:
        env = {name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ}
        said = subprocess.run([interpreter, "-c", _ASK_PATHS], capture_output=True, text=True, cwd="/", env=env).stdout
        found |= {path for path in json.loads(said.rstrip().rpartition("\n")[2] or "[]") if path.startswith("/")}
    for interpreter in {python, sys.executable, *map(str, pythons.candidates())}:
        found |= {str(link.parent.parent) for link in pythons.links(Path(interpreter))}
    found.add(str(pythons.managed_folder()))
    home, data = Path.home().resolve(), Path.home().resolve() / ".local" / "share"
    # A prefix such as ~/.local holds much more than Python.
    broad = {path for path in found if any(layout.is_below(str(x), os.path.realpath(path)) for x in (home, data))}
    found = found - broad | {f"{path}/{name}" for path in broad - {"/"} for name in ("bin", "lib", "lib64", "include")}
    found -= {"/tmp", "/var", "/run"}
    return sorted(path for path in found if not any(other != path and _contains(other, path) for other in found))


def _contains(folder: str, path: str) -> bool:
    return layout.is_below(path, folder) and layout.is_below(os.path.realpath(path), os.path.realpath(folder))


def _named_by_variables(access: dict[str, str]) -> list[str]:
    """Certificates, libraries and the files of shared keys."""
    return [*named_paths(host_variables()), *credential_files(access)]
