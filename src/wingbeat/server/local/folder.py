"""The data folder: one server at a time, and what a server leaves there for the next one and for clients.

lock          held (flock) by the server for as long as it lives
id            names the folder: processes of tasks carry it, so two folders never touch each other's
layout        the version of all of this
port          the port to take again, because live tasks and clients know it
apps-port     the same for apps, and apps-internal-port for those who call them from this computer
server.json   who holds the lock; stale when nobody does
caches/       downloads that the sandboxes of a project share
flyte.yaml    the clients' configuration
auth/         with --auth: the owner's token, the TLS certificate and the local CA
reserve       disk space that is released for pruning and revocation when the disk is full
example/      a first workflow to run; yours to change
server.log    what a server in the background writes
stop.json     how the one who stops the server wants it done
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import secrets
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import yaml  # type: ignore[import-untyped]

from wingbeat.common.files import write_durably
from wingbeat.common.privacy import make_folder
from wingbeat.sdk.text.commands import command, in_folder
from wingbeat.server.local.example import HELLO

RESTORED_RECIPES = "restored-recipes"
"""Where a restore leaves the image recipes of a Slurm server, until that starts."""
LAYOUT = 1
"""Raised when an older version could not use the folder any more."""


class FolderError(Exception):
    """The folder cannot be used; says why."""


class NewerFolder(FolderError):
    """A newer version has used the folder in a way that this one does not know."""


class FolderFull(FolderError):
    """No space is left on its disk."""


class FolderNotWritable(FolderError):
    """This user may not write there."""


class AddressUnusable(Exception):
    """This computer does not have the address."""

    setting = "host"
    """The one that names the address."""


class ServerInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The server that holds the lock, as it says itself."""

    pid: int
    started: int
    """When the process started, in clock ticks since boot: with the pid it names a process for good."""
    started_at: float
    """Seconds since 1970."""
    endpoint: str
    version: str
    python: str
    """The Python that tasks run in."""
    python_version: str = ""
    sdk_version: str = ""
    log: str = ""
    """Where its log is; empty when it runs in a terminal."""
    app_proxy: str = ""
    """The proxy in front of its apps."""
    retention: str = ""
    """What it deletes by itself, in words."""
    client_url: str = ""
    """Where users reach it; empty without authentication."""
    trust_boundary: str = ""
    isolation: str = "host"
    """The mode that is active."""
    settings: dict[str, str | bool] = {}
    """As the text of options, without passwords."""
    host: str = ""
    warnings: tuple[str, ...] = ()
    """About its storage and adopted tasks, as of its start."""
    slurm_folder: str = ""
    slurm_queues: tuple[str, ...] = ()
    holds_session: bool = False
    """It has left a login session for a systemd scope, and keeps that session open."""

    def is_alive(self) -> bool:
        """Whether this very process still runs."""
        return process_start(self.pid) == self.started


class StopRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Read by a server that is told to end (SIGTERM)."""

    keep_tasks: bool = False
    """Leave task processes alone: the next server takes them up."""


class DataFolder:
    """The folder at `path`. Nothing is made before `prepare`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.lock_file = path / "lock"
        self.log_file = path / "server.log"
        self.client_config = path / "flyte.yaml"
        self.example = path / "example" / "hello.py"

    # - being there -

    def prepare(self) -> None:
        """Make the folder (mode 0700) and check that it can be used. Raises FolderError."""
        with _problems(self.path):
            make_folder(self.path, 0o700)
            if self.path.stat().st_uid != os.geteuid() and os.geteuid() != 0:
                raise FolderNotWritable(f"the data folder {self.path} belongs to another user")
            self.path.chmod(0o700)
        layout = self._read("layout")
        if layout.isdigit() and int(layout) > LAYOUT:
            raise NewerFolder(
                f"the data folder {self.path} was used by a newer version of Wingbeat (layout {layout}, this version "
                f"supports {LAYOUT})"
            )
        with _problems(self.path):
            # More than the file system's last reserve, and gone again at once.
            with tempfile.TemporaryFile(dir=self.path) as trial:
                trial.write(bytes(1 << 20))
                trial.flush()
                os.fsync(trial.fileno())
            if layout != str(LAYOUT):
                self._write("layout", f"{LAYOUT}\n")
            if not self._read("id"):
                self._write("id", f"{secrets.token_hex(8)}\n")

    def is_ours(self) -> bool:
        """Whether a server has ever used it: never remove what is in any other folder."""
        return (self.path / "id").exists() and (self.path / "layout").exists()

    @property
    def id(self) -> str:
        return self._read("id")

    @property
    def runtime_dir(self) -> Path:
        """For sockets, whose paths must be short. Not below XDG_RUNTIME_DIR or TMPDIR, which may end with the login."""
        parent = "/tmp" if os.access("/tmp", os.W_OK) else tempfile.gettempdir()
        return Path(parent, f"wingbeat-{os.geteuid()}-{self.id}")

    # - who serves it -

    def lock(self) -> contextlib.ExitStack | None:
        """Take the lock: closing what is returned gives it back, and so does the end of this process, however it
        comes. None when another server has it."""
        with _problems(self.path):
            handle = os.open(self.lock_file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            os.close(handle)
            if error.errno in (errno.EWOULDBLOCK, errno.EACCES):
                return None
            raise FolderError(
                f"the file system of {self.path} does not support file locks: {error.strerror}"
            ) from error
        held = contextlib.ExitStack()
        held.callback(os.close, handle)
        return held

    def is_served(self) -> bool:
        """Whether a server holds the lock now."""
        try:
            handle = os.open(self.lock_file, os.O_RDWR | os.O_CLOEXEC)
        except OSError:
            return False
        try:
            # A shared lock: two who look at the same time do not see each other.
            fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return True
        finally:
            os.close(handle)
        return False

    def server(self) -> ServerInfo | None:
        """Who serves the folder now; None for nobody, or while it has not said so yet."""
        if not self.is_served():
            return None
        try:
            info = msgspec.json.decode((self.path / "server.json").read_bytes(), type=ServerInfo)
        except (OSError, msgspec.DecodeError):
            return None
        return info if info.is_alive() else None

    def server_died(self) -> bool:
        """Whether the last server ended without shutting down."""
        return os.access(self.path / "server.json", os.F_OK) and not self.is_served()

    def announce(self, info: ServerInfo) -> None:
        """To be called by the one who holds the lock, when clients can be served."""
        self._write("server.json", msgspec.json.encode(info).decode())

    def retract(self) -> None:
        """The server of this folder goes."""
        (self.path / "server.json").unlink(missing_ok=True)
        (self.path / "stop.json").unlink(missing_ok=True)

    # - how it stops -

    def request_stop(self, request: StopRequest) -> None:
        if request == StopRequest():
            # What is meant without a request. A server can be stopped on a full disk, too.
            (self.path / "stop.json").unlink(missing_ok=True)
        else:
            self._write("stop.json", msgspec.json.encode(request).decode())

    def stop_request(self) -> StopRequest:
        """What was asked for; without a request the default."""
        try:
            return msgspec.json.decode((self.path / "stop.json").read_bytes(), type=StopRequest)
        except (OSError, msgspec.DecodeError):
            return StopRequest()

    # - where it listens, and what clients need -

    def kept_port(self, name: str = "port") -> int | None:
        port = self._read(name)
        return int(port) if port.isdigit() and 0 < int(port) < 65536 else None

    def keep_port(self, port: int, name: str = "port") -> None:
        if self.kept_port(name) != port:
            self._write(name, f"{port}\n")

    def write_client_config(
        self, endpoint: str, *, org: str, project: str, domain: str, admin: dict[str, Any] | None = None
    ) -> None:
        """`flyte --config` of it works as it stands. Mode 0600."""
        content = client_settings(endpoint, org=org, project=project, domain=domain)
        content["admin"] = admin or content["admin"]
        head = "# Written by `wingbeat up` each time it starts. Pass it to `flyte` with --config.\n"
        self._write("flyte.yaml", head + yaml.safe_dump(content))

    def write_example(self) -> None:
        """Put a first workflow there, once: whoever changed it keeps it."""
        if not self.example.exists():
            with _problems(self.path):
                self.example.parent.mkdir(mode=0o700, exist_ok=True)
                self.example.write_text(HELLO)

    @property
    def first_command(self) -> str:
        """What runs it, from any folder: the SDK wants to be called in the folder of the code, or above it."""
        run = command("wingbeat", "run", "--data-dir", "..", self.example.name, "main", "--n", "3")
        return in_folder(self.example.parent, run)

    @property
    def flyte_program(self) -> str:
        """The start of a `flyte` command that reaches this server from any folder."""
        return command("flyte", "--config", self.client_config)

    @property
    def restart_command(self) -> str:
        """Running tasks go on, and options of `wingbeat up` can be appended."""
        stop = command("wingbeat", "stop", "--keep-tasks", "--data-dir", self.path)
        up = command("wingbeat", "up", "--detach", "--data-dir", self.path)
        return f"{stop} && {up}"

    def _read(self, name: str) -> str:
        try:
            return (self.path / name).read_text().strip()
        except OSError:
            return ""

    def _write(self, name: str, text: str) -> None:
        """Atomically, mode 0600, and not at all when it says that already."""
        if self._read(name) == text.strip():
            return
        with _problems(self.path):
            write_durably(self.path / name, text.encode(), mode=0o600)


def client_settings(endpoint: str, *, org: str, project: str, domain: str) -> dict[str, Any]:
    """The content of a configuration file for the `flyte` command."""
    return {
        "admin": {"endpoint": endpoint, "insecure": True},
        # Images are this server's business: the client must not look for Docker.
        "image": {"builder": "remote"},
        "task": {"org": org, "project": project, "domain": domain},
    }


def is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(5)
        try:
            probe.connect(str(path))
        except OSError:
            return False
    return True


def process_start(pid: int) -> int:
    """When the process started, in clock ticks since boot; 0 for one that is gone."""
    from wingbeat.machine.system.host import stat, thread_count

    found = stat(pid)
    # A zombie keeps its ports and locks until its other threads have exited too.
    return found.start if found and (not found.zombie or thread_count(pid) > 1) else 0


BACKLOG = 2048
"""A fan-out starts hundreds of processes that connect at the same moment."""


def listen(host: str, port: int) -> socket.socket | None:
    """A socket that listens there, so that from now on nobody else can; None when someone does already. Port 0 takes
    any. Whoever connects before it is served waits. Raises AddressUnusable."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((host, port))
        listener.listen(BACKLOG)
        listener.setblocking(False)
    except OSError as error:
        listener.close()
        if error.errno in (errno.EADDRINUSE, errno.EACCES):
            return None
        raise AddressUnusable(f"cannot listen on {host}: {error.strerror}") from error
    except BaseException:
        listener.close()
        raise
    return listener


def listen_near(host: str, preferred: int) -> socket.socket:
    """As `listen`, at `preferred` or one of the next hundred ports, else at any."""
    for port in (*range(preferred, min(preferred + 100, 65536)), 0):
        listener = listen(host, port)
        if listener is not None:
            return listener
    raise AddressUnusable(f"cannot listen on {host}: all ports are in use")


def port_is_free(host: str, port: int) -> bool:
    """Whether a server could listen there now. Raises AddressUnusable."""
    listener = listen(host, port)
    if listener is None:
        return False
    listener.close()
    return True


@contextlib.contextmanager
def _problems(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise FolderFull(f"the disk of the data folder {path} is full") from error
        if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
            raise FolderNotWritable(f"the data folder {path} is not writable: {error.strerror}") from error
        if error.errno in (errno.ENOTDIR, errno.EEXIST):
            raise FolderNotWritable(f"the data folder {path} or one of its parents is not a folder") from error
        raise FolderError(f"the data folder {path} cannot be used: {error.strerror}") from error
