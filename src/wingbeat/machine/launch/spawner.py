"""Turns a launch into a request to a zygote: checks that it can run, and builds its environment and working folder."""

from __future__ import annotations

import asyncio
import json
import math
import os
import zlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from wingbeat.common.crashpoints import crash_point
from wingbeat.common.installation import sdk_command
from wingbeat.machine.launch import variables
from wingbeat.machine.launch.confinement import CREDENTIAL_VARIABLE, Confinement
from wingbeat.machine.launch.copying import lay_files as lay_files
from wingbeat.machine.launch.facts import Exit
from wingbeat.machine.launch.handle import Handle
from wingbeat.machine.launch.lifecycle import Event, On
from wingbeat.machine.launch.masks import LogMasks
from wingbeat.machine.launch.memory import MemoryLimits
from wingbeat.machine.pool.preloading import Preloading
from wingbeat.machine.pool.sandboxes import Sandboxes
from wingbeat.machine.pool.zygotes import APART, Zygote, ZygoteError, Zygotes
from wingbeat.machine.protocol import APP_TOKEN, SCRIPT, SECRETS_FOLDER, LaunchError, LaunchSpec, Scope
from wingbeat.machine.system import accounts, host, mount_namespace, socket_owners
from wingbeat.machine.system.processes import DATA_VARIABLE, TOKEN_VARIABLE
from wingbeat.machine.system.scratch import PrivateFolder, Scratch
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.sdk.runtime.local_outputs import CONTAINER, FOLDERS_VARIABLE

AT_THE_TOP = mount_namespace.AT_THE_TOP
SDK_PROGRAMS = ("a0", "fserve", SCRIPT)
APART_AFTER = 2
"""An action that loses its zygote this many times in a row may be the cause, and gets a zygote of its own."""


@dataclass
class Spawner:
    zygotes: Zygotes
    preloading: Preloading
    memory: MemoryLimits
    budget: Budget
    sockets: PrivateFolder
    scratch: Scratch
    host_env: dict[str, str]
    marker: str
    confinement: Callable[[], Confinement | None]
    masks: LogMasks
    sandboxes: Sandboxes | None = None
    lost_zygotes: Counter[ActionId] = field(default_factory=Counter)
    _mount_problems: dict[str, str] = field(default_factory=dict)

    def resolve(self, spec: LaunchSpec) -> LaunchSpec:
        """The spec with the zygote that it should use. Raises LaunchError if its interpreter is missing."""
        if not os.access(spec.interpreter, os.X_OK) or not Path(spec.interpreter).is_file():
            raise LaunchError(
                "InterpreterNotFound",
                f"Python interpreter not found at {spec.interpreter}. Specify one that has the flyte package "
                "installed.",
            )
        if self.lost_zygotes[spec.action] < APART_AFTER:
            return spec
        return msgspec.structs.replace(spec, preload=(*spec.preload, f"{APART}{zlib.crc32(spec.token.encode()):x}"))

    async def check(self, spec: LaunchSpec) -> None:
        """Start its zygote. Raises LaunchError if the launch can never run."""
        if self.sandboxes is not None:
            self.sandboxes.check(spec)
        zygote = await self.zygote(spec.interpreter, spec.preload, self.scope(spec))
        hello = zygote.hello
        if spec.service is not None and spec.service.private:
            await self._check_private(zygote)
        if Path(spec.argv[0]).name in SDK_PROGRAMS and not hello.get("sdk"):
            raise LaunchError(
                "MissingPackage",
                f"The package flyte is not usable in {spec.interpreter}: {hello.get('why') or 'it is not installed'}. "
                f"Install it: {sdk_command(spec.interpreter)}",
            )
        if spec.secret_files and (problem := await self._mount_problem(SECRETS_FOLDER)):
            raise secret_files_unsupported("this machine", problem)
        private = [target for source, target in spec.view if not source]
        if private and (problem := await self._mount_problem(AT_THE_TOP)):
            raise LaunchError(
                "MountUnsupported",
                f"It mounts parameters in {', '.join(private)}, which other replicas would share, because mount "
                f"namespaces are not available on this machine ({problem}). Use a relative path: "
                "Parameter(..., mount='model/')",
            )

    async def _check_private(self, zygote: Zygote) -> None:
        """Raises LaunchError if other users exist, and could reach an app. Raises OSError."""
        problem = "" if socket_owners.can_tell() else "the system does not say which user has made a connection"
        if not problem and self.sandboxes is None:
            try:
                problem = (await zygote.request("private_ports"))["why_not"]
            except ZygoteError as error:
                raise OSError(0, str(error)) from error
        if problem and (others := await asyncio.to_thread(accounts.other_users)):
            names = ", ".join(others[:3]) + (", ..." if len(others) > 3 else "")
            raise LaunchError(
                "PortNotIsolated",
                f"It requires authentication or is private, but this machine cannot keep its other users ({names}) "
                f"from the app's port: {problem}. Deploy it as a public app with requires_auth=False, or accept that "
                "with the server setting apps_open_ports",
            )

    def scope(self, spec: LaunchSpec) -> Scope | None:
        return None if self.sandboxes is None else Scope(*spec.owner[:2], spec.command_folders, spec.mounts)

    async def zygote(self, interpreter: str, preload: Sequence[str] = (), scope: Scope | None = None) -> Zygote:
        self.sockets.ensure()
        try:
            return await self.zygotes.get(interpreter, preload, scope)
        except ZygoteError as error:
            message = f"No process can be started with {interpreter}: {error}"
            raise LaunchError("InterpreterNotUsable", message) from error

    async def fork(self, handle: Handle) -> Event:
        """Raises ZygoteError or OSError, possibly after the child was forked."""
        spec, folder, confinement = handle.spec, handle.facts.folder, self.confinement()
        if spec.files:
            await asyncio.to_thread(lay_files, folder / "work", spec.files)
        self.sockets.ensure()
        env, scope = self._environment(spec, folder), self.scope(spec)
        if self.sandboxes is not None and scope is not None:
            self.sandboxes.restore_access(scope)
        warm, imports = await self.preloading.choose(handle, env, scope)
        handle.zygote = warm or await self.zygotes.get(spec.interpreter, spec.preload, scope)
        env |= confinement.variables(spec) if confinement else {}  # Only now: a warm zygote serves many credentials.
        sandbox = self.sandboxes.request(spec, env) if self.sandboxes is not None else {}
        view = [] if spec.view and await self._mount_problem(AT_THE_TOP) else spec.view
        masks = await self.masks.at_launch(handle)
        crash_point("launch.before-fork")
        response = await handle.zygote.request(
            "launch",
            token=spec.token,
            folder=str(folder),
            argv=spec.argv,
            imports=imports,
            masked=(*spec.masked, CREDENTIAL_VARIABLE) if CREDENTIAL_VARIABLE in env else spec.masked,
            masks=masks,
            hide=confinement.mounts(spec, folder) if confinement else None,
            interpreter=spec.interpreter,
            attempt=spec.attempt,
            log_path=spec.log_path,
            log_limit=spec.log_limit,
            cgroups=self.memory.enter(spec),
            memory_limit=self.memory.enforced(spec),
            secret_files=spec.secret_files,
            view=view,
            ports=spec.ports,
            private_ports=spec.private_ports,
            observe=msgspec.to_builtins(spec.observe),
            log_folder=spec.log_folder,
            **{"env": env, **sandbox},
        )
        crash_point("launch.after-fork")
        if response["state"] not in ("started", "known"):  # `known`: it forked this token for an earlier server
            return On.REFUSED
        if response.get("ready"):
            self.budget.ready(spec.token)
        if response.get("exit"):
            return msgspec.convert(response["exit"], Exit)
        note = handle.imports if spec.token.startswith(APP_TOKEN) else ""
        return handle.started(response["pid"], response["start"], note)

    def _environment(self, spec: LaunchSpec, folder: Path) -> dict[str, str]:
        """Also creates its temporary folder. Raises OSError."""
        defaults = dict(self.host_env)
        if self.sandboxes is not None:
            defaults = self.sandboxes.variables(spec.owner[1], defaults, {**spec.env, **spec.secret_env})
        elif spec.private_tmp:
            defaults["TMPDIR"] = str(self.scratch.create(spec.token))
        threads = min(spec.threads, math.ceil(self.budget.settings.cpus))
        env = process_environment(spec, folder, self.marker, launch_defaults(spec, defaults, threads))
        if self.sandboxes is not None:
            env[FOLDERS_VARIABLE] = json.dumps([CONTAINER])
        return env

    async def _mount_problem(self, folder: str) -> str:
        """Why `folder` cannot be mounted in a private namespace; empty if it can. Probed once."""
        if not host.LINUX:
            return "mount namespaces need Linux"
        if self.sandboxes is not None:
            return ""
        if folder not in self._mount_problems:
            self._mount_problems[folder] = await asyncio.to_thread(
                mount_namespace.mount_problem, folder, str(self.sockets.path)
            )
        return self._mount_problems[folder]


def secret_files_unsupported(where: str, problem: str) -> LaunchError:
    return LaunchError(
        "SecretFilesUnsupported",
        f"It requests file secrets in {SECRETS_FOLDER}, but mount namespaces are not available on {where} "
        f"({problem}). Use environment variables: flyte.Secret(key=..., as_env_var=...), and run it again",
    )


def launch_defaults(spec: LaunchSpec, of_host: Mapping[str, str], threads: int) -> dict[str, str]:
    """The host's variables, with the caches of the launch's image and the size of its thread pools."""
    caches = {name: folder for name, folder in spec.caches.items() if name in of_host}
    return {**of_host, **caches, **dict.fromkeys(variables.THREADS if threads else (), str(threads))}


def process_environment(spec: LaunchSpec, folder: Path, marker: str, defaults: Mapping[str, str]) -> dict[str, str]:
    """The task's variables and secrets, with those that the machine adds."""
    env = variables.merge(defaults, {**spec.env, **spec.secret_env})
    env["PATH"] = os.pathsep.join(
        [str(Path(spec.interpreter).parent), *spec.command_folders, env.get("PATH") or variables.DEFAULT_PATH]
    )
    env["HOME"] = env.get("HOME") or variables.user_home() or str(folder / "work")
    env.setdefault("PYTHONUNBUFFERED", "1")
    own_folders = [str(folder)]
    if spec.private_tmp and "TMPDIR" in defaults:
        own_folders.append(defaults["TMPDIR"])
    return env | {TOKEN_VARIABLE: spec.token, DATA_VARIABLE: marker, FOLDERS_VARIABLE: json.dumps(own_folders)}
