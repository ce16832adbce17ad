"""`up --auth`: each process gets a credential that ends with it, and does not see the server's database and keys."""

from __future__ import annotations

import functools
import os
import subprocess
import sys
from pathlib import Path

from wingbeat.auth.workloads import IsRunning, Workloads
from wingbeat.execution.credentials import Workload
from wingbeat.machine import LaunchSpec, Machine, ProcessState
from wingbeat.machine.launch.confinement import Confinement
from wingbeat.machine.system import mount_namespace
from wingbeat.server.local.bucket_access import BucketKeys
from wingbeat.server.local.folder import DataFolder
from wingbeat.settings.model import Settings

_SERVICE_VARIABLES = Path("/etc/wingbeat.env")
"""The `EnvironmentFile` of deploy/systemd/wingbeat.service."""


@functools.cache
def sandbox_problem() -> str:
    """Why files cannot be hidden from tasks here; empty if they can."""
    if sys.platform != "linux":
        return "mount namespaces need Linux"
    trial = subprocess.run(
        [sys.executable, "-I", mount_namespace.__file__, "/tmp", "/tmp"], cwd="/", capture_output=True, text=True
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
        "Tasks and apps run as the server's user, with its files, and the stored data and apps of all projects. "
        f"{hidden} Give the runner role only to people you would give a shell as that user."
    )


def sandbox_boundary(settings: Settings) -> str:
    text = "Tasks and apps run in sandboxes. They share this machine's kernel, and reach other machines."
    if settings.storage_folder is None and settings.share_bucket_keys:
        text += " They get the server's keys for the bucket, and so can read the data of all projects."
    return text


def private_files(settings: Settings) -> list[Path]:
    """The server's state, keys and settings."""
    named = (settings.config_file, settings.oidc_secret_file, settings.oidc_device_secret_file)
    files = [settings.data_dir, *settings.tls_files, *filter(None, named), _SERVICE_VARIABLES]
    if settings.database and "://" not in settings.database:
        files += [Path(settings.database + suffix) for suffix in ("", "-wal", "-shm")]
    if settings.apps_certificate not in ("", "local"):
        files.append(Path(settings.apps_certificate_key or settings.apps_certificate).expanduser())
    return files


def credential_check(*machines: Machine) -> IsRunning:
    async def is_running(workload: Workload) -> bool:
        states = [(await machine.observe(workload.launch)).state for machine in machines]
        return ProcessState.STARTING in states or ProcessState.RUNNING in states

    return is_running


def confinement_of(
    workloads: Workloads | None, bucket: BucketKeys | None, settings: Settings, folder: DataFolder
) -> Confinement | None:
    """`workloads` is None without `--auth`, and `bucket` without the bucket proxy."""
    if workloads is None:
        if bucket is None:
            return None
        return Confinement(bucket.own_credential, authenticates=False, bucket_variables=bucket.variables)

    def credential(spec: LaunchSpec) -> str:
        name = spec.token if spec.shared else spec.action.run
        return Workload("process", *spec.owner, name, launch=spec.token).token(workloads.key)

    if settings.isolation == "sandbox" or sandbox_problem():
        return Confinement(credential, bucket_variables=bucket.variables if bucket else None)
    images = settings.images_folder
    if not settings.slurm_folder:  # Otherwise `prepare_site` creates both, or says why it cannot.
        images.mkdir(mode=0o700, exist_ok=True)
    needed = (images, settings.slurm_folder, settings.storage_folder, settings.python.parent.parent)
    visible = [path for path in needed if path and folder.path in path.parents]
    return Confinement(
        credential,
        hidden=tuple(str(path.resolve()) for path in private_files(settings)),
        visible=tuple(map(str, visible)),
        sockets=str(folder.runtime_dir),
    )
