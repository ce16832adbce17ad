"""`up --auth`: each process gets a credential that ends with it, and does not see the server's database and keys."""

from __future__ import annotations

import functools
import os
import subprocess
import sys
from pathlib import Path

from wingbeat.auth.workloads import Workloads
from wingbeat.execution.credentials import Workload
from wingbeat.machine import LaunchSpec, LocalMachine, ProcessState
from wingbeat.machine.launch.confinement import Confinement
from wingbeat.machine.system import seen
from wingbeat.server.config.settings import Settings
from wingbeat.server.local.folder import DataFolder


@functools.cache
def sandbox_problem() -> str:
    """Why files cannot be hidden from tasks here; empty if they can."""
    if sys.platform != "linux":
        return "mount namespaces need Linux"
    trial = subprocess.run(
        [sys.executable, "-I", seen.__file__, "/tmp", "/tmp"], cwd="/", capture_output=True, text=True
    )
    return trial.stdout.strip() or ("the check could not be run" if trial.returncode else "")


def trust_boundary() -> str:
    if problem := sandbox_problem():
        hidden = f"They can also read the database and keys ({problem})."
    elif os.getuid() == 0:
        hidden = "The database and keys are hidden from them, but root can undo that: use an unprivileged user."
    else:
        hidden = "The database and keys are hidden from them, but not from image builds."
    return (
        f"Tasks and apps run as the server's user, with its files and the stored data of all projects. {hidden} "
        "Give the runner role only to people you would give a shell as that user."
    )


def confine(machine: LocalMachine, workloads: Workloads, settings: Settings, folder: DataFolder) -> None:
    def credential(spec: LaunchSpec) -> str:
        id = spec.action
        holder = id.org, id.project, id.domain, id.run
        if spec.shared:
            # A reusable worker's action is a placeholder. Tasks cannot override these variables.
            project, domain = (spec.env[f"FLYTE_INTERNAL_EXECUTION_{part}"] for part in ("PROJECT", "DOMAIN"))
            holder = spec.env["_U_ORG_NAME"], project, domain, spec.token
        return Workload("process", *holder, launch=spec.token).token(workloads.key)

    async def is_running(workload: Workload) -> bool:
        return (await machine.observe(workload.launch)).state in (ProcessState.STARTING, ProcessState.RUNNING)

    workloads.checks["process"] = is_running
    if sandbox_problem():
        machine.confinement = Confinement(credential)
        return
    hidden = [folder.path, *settings.tls_files, *filter(None, [settings.config_file, settings.oidc_secret_file])]
    if settings.database and "://" not in settings.database:
        hidden += [Path(settings.database + suffix) for suffix in ("", "-wal", "-shm")]
    images = folder.path / "images"
    images.mkdir(mode=0o700, exist_ok=True)
    storage = Path(settings.storage_uri.removeprefix("file://").removeprefix("local://")).absolute()
    visible = [path for path in (images, storage, settings.python.parent.parent) if folder.path in path.parents]
    machine.confinement = Confinement(
        credential,
        hidden=tuple(str(path.resolve()) for path in hidden),
        visible=tuple(map(str, visible)),
        sockets=str(folder.runtime_dir),
    )
