"""The files of the Slurm back end.

In the data folder:
    slurm/identity.json           this server's mark in job names, its key and its port
    slurm/launches/TOKEN.json     a `Record`, from just before its submission

In the shared folder, readable only by this user:
    jobs/MARK/server.json         how a job reaches the server
    jobs/MARK/NAME.INDEX.out      what the job prints outside its task
    jobs/MARK/NAME.INDEX.result   the messages of a job that ended while the server was unreachable
    jobs/MARK/NAME.INDEX.work     the working folder of a job that may use several nodes
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shlex
import shutil
import site
import stat
import sys
import threading
from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec
import structlog

from wingbeat.common.files import write_durably
from wingbeat.machine.launch.variables import DEFAULT_PATH
from wingbeat.machine.protocol import BatchJob
from wingbeat.sdk.filesystem.removal import remove_tree
from wingbeat.slurm.commands import start_folder
from wingbeat.slurm.jobs import Record
from wingbeat.slurm.node import protocol

ENTRY = Path(protocol.__file__).with_name("main.py")
OUTPUT_BYTES = 4000
log = structlog.get_logger("wingbeat.slurm")


class Identity(msgspec.Struct):
    mark: str
    key: str
    port: int = 0


class JobFiles:
    """The shared folder of one server. Raises OSError."""

    def __init__(self, shared: Path, mark: str) -> None:
        self.mark = mark
        self.folder = shared / "jobs" / mark
        self._server = b""
        self._repairing = threading.Lock()
        self._create()

    def _create(self) -> None:
        self.folder.parents[1].mkdir(mode=0o700, exist_ok=True)
        for folder in (self.folder.parent, self.folder):
            folder.mkdir(mode=0o700, exist_ok=True)
            if (mode := folder.stat().st_mode) & 0o777 != 0o700:
                folder.chmod(0o700 | mode & stat.S_ISGID)  # A site may give only the folder's group a quota.

    def new_name(self, label: str) -> str:
        return f"{label}-wb{self.mark}{secrets.token_hex(4)}"

    def is_ours(self, name: str) -> bool:
        return mark_of(name) == self.mark

    def other_marks(self) -> set[str]:
        """Those of other servers that have used the shared folder."""
        return {entry.name for entry in self.folder.parent.iterdir()} - {self.mark}

    def submission(self, job: BatchJob, name: str, count: int, role: str = "run") -> tuple[tuple[str, ...], str]:
        """The options and the script of `count` equal jobs. Other users can read both."""
        index = "%a" if count > 1 else "0"
        output = f"{str(self.folder).replace('%', '%%')}/{name}.{index}{protocol.OUTPUT}"
        options = (*job.options, f"--job-name={name}", f"--output={output}", f"--chdir={start_folder()}")
        step = after = ""
        # Only a step gets the grace period of a preemption. Since Slurm 22.05 it does not inherit --cpus-per-task.
        srun = "srun --export=ALL --mpi=none ${SLURM_CPUS_PER_TASK:+--cpus-per-task=$SLURM_CPUS_PER_TASK}"
        if not any(word.startswith("--exclusive") for word in job.step_options or ()):
            srun += " --overlap"  # With --mem-per-cpu, Slurm 24.11 would find no memory for an srun of the task.
        if job.step_options is None:
            role = "run-shared"
        elif job.nodes:
            # With --wait, a site could limit how long the other nodes outlive the first that ends.
            spread = f"--nodes={job.nodes} --ntasks={job.nodes} --ntasks-per-node=1 --kill-on-bad-exit=1 --wait=0"
            role, after = "coordinate", f" {srun} {spread} {shlex.join(job.step_options)}"
        else:
            step = f"{srun} --nodes=1 --ntasks=1 {shlex.join(job.step_options)} "
        command = shlex.join([sys.executable, "-I", str(ENTRY), role, str(self.folder), name])
        lines = (
            *(_login(job.setup) if job.setup or job.step_options is None else ["#!/bin/bash"]),
            *_imports(),
            f'PATH="$PATH":{shlex.quote(str(Path(shutil.which("srun") or "/usr/bin/srun").parent))}',
            f'exec {step}{command} "$SECONDS"{after}',
        )
        return (*options, *([f"--array=0-{count - 1}"] if count > 1 else ())), "\n".join(lines) + "\n"

    def announce(self, server: dict[str, Any]) -> None:
        self._server = json.dumps(server).encode()
        write_durably(self.folder / protocol.SERVER_FILE, self._server, mode=0o600)

    def repair(self) -> None:
        """Recreate the folder and the server's file, which a purge of the shared file system may have removed."""
        path = self.folder / protocol.SERVER_FILE
        with self._repairing:
            with contextlib.suppress(OSError):
                if not self._server or path.read_bytes() == self._server:
                    return
            try:
                self._create()
                write_durably(path, self._server, mode=0o600)
            except OSError as error:
                log.warning("cannot recreate the file that jobs need to start", file=str(path), error=str(error))
            else:
                log.warning("recreated a missing or damaged file", file=str(path))

    def listing(self) -> set[str]:
        """Readers consult it first, because a network file system would remember a failed lookup."""
        return {entry.name for entry in self.folder.iterdir()}

    def output(self, name: str, index: int) -> str:
        with contextlib.suppress(OSError), open(self.folder / f"{name}.{index}{protocol.OUTPUT}", "rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - OUTPUT_BYTES))
            return "\n".join(file.read().decode(errors="replace").strip().splitlines()[-15:])
        return ""

    def output_time(self, name: str, index: int) -> float:
        """When the output file was last modified; 0 if that is unknown. Opening it refreshes what NFS has cached."""
        with contextlib.suppress(OSError), open(self.folder / f"{name}.{index}{protocol.OUTPUT}", "rb") as file:
            return os.fstat(file.fileno()).st_mtime
        return 0.0

    def result(self, file: str) -> list[dict[str, Any]]:
        """Raises OSError, ValueError."""
        return list(json.loads((self.folder / file).read_bytes()))

    def remove_others(self, listing: Collection[str], keep: Collection[str]) -> None:
        """Remove the files of all jobs but `keep`, which are given as NAME.INDEX."""
        for file in listing:
            job, _, kind = file.rpartition(".")
            if f".{kind}" in (protocol.OUTPUT, protocol.RESULT, protocol.WORK) and job not in keep:
                remove_tree(self.folder / file)


def mark_of(name: str) -> str:
    """The server's mark in a name from `JobFiles.new_name`."""
    _, found, mark = name[:-8].rpartition("-wb")
    return mark if found else ""


def _login(setup: str) -> list[str]:
    """The first lines of a job with the site's login environment. Some profiles reset PATH, and so lose what the user
    has added before starting the server."""
    added = [x for x in os.environ.get("PATH", "").split(":") if x.startswith("/") and x not in DEFAULT_PATH.split(":")]
    restore = (f"[[ :$PATH: == *:{each}:* ]] || PATH={each}:$PATH" for each in map(shlex.quote, reversed(added)))
    return ["#!/bin/bash -l", *restore, "set -e", setup, "set +eu"]


def _imports() -> list[str]:
    """The line that lets the job find an installation in PYTHONPATH or, as after `pip install --user`, in the home."""
    outside = {*os.environ.get("PYTHONPATH", "").split(":"), site.getusersitepackages()}
    folders = ":".join(entry for entry in sys.path if entry in outside and entry.startswith("/"))
    return [f"export {protocol.IMPORTS_VARIABLE}={shlex.quote(folders)}"] if folders else []


class Records:
    """The server's own state. Raises OSError."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._identity = folder / "launches", folder / "identity.json"
        folder.mkdir(mode=0o700, exist_ok=True)
        self._folder.mkdir(exist_ok=True)
        if not self._identity.exists():
            self.save_identity(Identity(secrets.token_hex(3), secrets.token_hex(32)))
        self.identity = msgspec.json.decode(self._identity.read_bytes(), type=Identity)

    def save_identity(self, identity: Identity) -> None:
        write_durably(self._identity, msgspec.json.encode(identity), mode=0o600)

    def load(self) -> list[Record]:
        records = []
        for path in self._folder.iterdir():
            try:
                if path.suffix == ".json":
                    records.append(msgspec.json.decode(path.read_bytes(), type=Record))
                    continue
            except msgspec.MsgspecError as error:  # A power failure has cut off a record that was never claimed.
                log.warning("ignoring the record of a job", file=str(path), error=str(error))
            path.unlink()
        return records

    def save(self, *records: Record) -> None:
        """Only a claim must survive a power failure. The job of any other lost record is refused when it starts."""
        for record in records:
            write_durably(self._folder / f"{record.token}.json", msgspec.json.encode(record), sync=bool(record.claim))

    def remove(self, token: str) -> None:
        (self._folder / f"{token}.json").unlink(missing_ok=True)
