"""What plugins and apps know of this computer: launch a process tree once, look at it, end it.

A launch is named by a token, unique for (action, attempt, generation). Whatever happens to this server, a token is
never started twice: `launch` of a known token does nothing, and `observe` answers from durable facts.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import enum
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

import msgspec
import structlog

from wingbeat.resources import ActionId, ErrorInfo
from wingbeat.scheduling.budget import LaunchError as LaunchError
from wingbeat.scheduling.slots import ConcurrencySlots

APP_TOKEN = "app."
"""Tokens of apps begin with it, and those of tasks never do, since no run may have a dot in its name."""

SECRETS_FOLDER = "/etc/flyte/secrets"
"""Where tasks look for secrets that are files (the SDK allows no other place)."""
SHARED = "_"
"""First letter of the tokens of launches that serve many actions; no run's name begins with it."""
SCRIPT = "+script"
"""First word of an `argv` that runs a file of Wingbeat's with the SDK loaded; see `SCRIPT` in forkserver/child.py."""
PROBE_PROTOCOL = "wingbeat-probe"
"""With this ALPN name, a `Service` answers one byte if its program accepts connections, and closes."""
EXPIRING_AFTER, DRAINING_AFTER = 0.7, 0.9
"""Shares of the time to a launch's `deadline`: then it needs a successor, and then it takes no more work."""


class ProcessState(enum.StrEnum):
    UNKNOWN = "unknown"
    """Never launched, or forgotten."""
    WAITING = "waiting"
    """Queued until the budget has room. `ProcessStatus.reason` names the missing resource."""
    STARTING = "starting"
    RUNNING = "running"
    EXITED = "exited"
    LOST = "lost"
    """It started and no longer exists, and its exit status is unknown: the zygote died too, or the host rebooted."""


class Cause(enum.StrEnum):
    """Why a launch ended. Back ends report it, and the table in plugins/attempt/causes.py says what it means."""

    EXITED = "exited"
    """By itself, or by a signal whose sender is unknown."""
    OUT_OF_MEMORY = "out of memory"
    DISK_LIMIT = "disk limit"
    TIME_LIMIT = "time limit"
    """That of its scheduler. The engine enforces the task's own timeouts."""
    EVICTED = "evicted"
    """Its node was drained, shut down or short of a resource."""
    NODE_LOST = "node lost"
    CANCELLED = "cancelled"
    """Someone ended its job, pod or supervisor without going through Wingbeat."""
    PREEMPTED = "preempted"
    """A scheduler gave its resources to other work."""
    SERVER_STOPPED = "server stopped"


class Measurements(msgspec.Struct, frozen=True, kw_only=True):
    """What the zygote measures when a process has ended, in `ChildMonitor.reaped`, under the same names.

    A field that is added here reaches `ProcessStatus`, also from a sandbox and a Slurm job. Its default stands for
    "not measured", as in a pod."""

    max_rss: int = 0
    """Bytes."""
    cpu_seconds: float = 0.0

    def measurements(self) -> dict[str, Any]:
        """The fields of this base class, as keyword arguments for another subclass."""
        return {name: getattr(self, name) for name in Measurements.__struct_fields__}


class ExitFacts(Measurements, frozen=True, kw_only=True):
    """How a process, pod or job ended, in the terms that every back end shares.

    It is the base of a Slurm job's stored `End`, of `ProcessStatus`, and of the attempt contract's `Exit`. Each is made
    from the one before with `exit_facts`, so a field that is added here reaches the contract. It needs a default,
    because stored records lack it.
    """

    cause: Cause = Cause.EXITED
    detail: str = ""
    """The message for its cause: what happened to which job or pod. Without a cause, it describes a loss."""
    error_code: str = ""
    """The back end's own code for its cause, a loss or an external kill. It changes nothing but the code."""
    signal: int | None = None
    out_of_memory: bool = False
    """Any of its processes was killed for lack of memory. This overrides every other cause."""
    disk_full: bool = False
    """The host's disk was full."""
    error: ErrorInfo | None = None
    """A refusal to start it, or a termination that no `Cause` describes. It overrides the task's error file."""
    failure: ErrorInfo | None = None
    """What the back end knows of a command that failed by itself. The task's error file overrides it."""
    place: str = ""
    """The rank that failed first, in a job with several nodes. The files are rank 0's, so they do not count."""

    def exit_facts(self) -> dict[str, Any]:
        """The fields of this base class, as keyword arguments for another subclass."""
        return {name: getattr(self, name) for name in ExitFacts.__struct_fields__}


class Mount(msgspec.Struct, frozen=True, array_like=True):
    """A host path that a sandbox sees at `target`. It is left out unless `source` exists and its path has no
    symbolic link, because a task may have made that link."""

    source: str
    target: str
    writable: bool = False


class Scope(msgspec.Struct, frozen=True):
    """What decides the contents of a sandbox, besides the interpreter. Each has its own zygotes."""

    org: str
    project: str
    command_folders: tuple[str, ...] = ()
    mounts: tuple[Mount, ...] = ()


class BatchJob(msgspec.Struct, frozen=True, kw_only=True):
    """What a launch asks of a batch scheduler. Launches with equal ones can be submitted together."""

    name: str
    """For people who look at the scheduler's queue."""
    options: tuple[str, ...]
    """Words for the scheduler's command line."""
    setup: str = ""
    """Shell commands that run on the node first."""
    step_options: tuple[str, ...] | None = ()
    """For the job step that runs the launch. None if the launch starts steps of its own, on any of the job's nodes."""
    minutes: int = 0
    """Its time limit; 0 if that is unknown."""
    nodes: int = 0
    """If not 0, the launch runs once on each of so many nodes, and fails if it does on any."""


class Service(msgspec.Struct, frozen=True, kw_only=True):
    """The port of an app. The host of a batch job serves it at `ProcessStatus.address` with mutual TLS."""

    port: int
    private: bool
    """Refuse the launch if other users of its host could reach the port."""


class Observing(msgspec.Struct, frozen=True):
    """How to observe a launch. See observation/."""

    record: str
    """The path of the action's record."""
    earlier_launches: int
    """Of the action. The record must cover them all."""
    own: tuple[str, ...]
    """The folders of the storage that belong to the attempt, or whose files never change."""
    ports: tuple[int, ...]
    """The server's, on loopback."""


class LaunchSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a process to start. It is written to disk before the process starts."""

    token: str
    """Letters, digits, `-`, `_`, `.`; safe as a file name; at most 120 characters."""
    action: ActionId
    attempt: int
    """The attempt's number, from 1; 0 for apps."""
    interpreter: str
    """The path of a Python interpreter that has the SDK installed."""
    argv: tuple[str, ...]
    """The command. `a0 ...` (a task) and `fserve ...` (an app) run in a fork of the zygote, or in a new interpreter;
    any other program is found on the environment's PATH."""
    env: dict[str, str]
    """All its environment variables. The machine adds only its marker, PATH, HOME, TMPDIR and those of
    launch/variables.py."""
    cpus: float = 1.0
    threads: int = 0
    """Default size of thread pools; 0 leaves it to the libraries."""
    memory: int = 0
    """Bytes charged to the budget."""
    gpus: int = 0
    memory_limit: int = 0
    """Bytes; 0 is no limit. Passing it ends the whole tree, as out of memory."""
    memory_elsewhere: bool = False
    """What it starts enters control groups of its own (a container's), so that the tree has to be watched."""
    depth: int = 0
    """Nesting depth of the action (root 0)."""
    queue: str = ""
    """The name of its queue; empty if it has none."""
    run_limit: int = 0
    """The maximum number of the run's launches that may be active at once; 0 is no limit."""
    user: str = ""
    """The user who started the run, for fair sharing between users."""
    shared: bool = False
    """It runs actions that have concurrency slots of their own (`Machine.turns`), and so needs none."""
    log_path: str
    log_limit: int = 64 * 1024 * 1024
    files: tuple[tuple[str, str], ...] = ()
    """Folders whose content is copied into the working folder before the start, and where below it (`.`: itself)."""
    view: tuple[tuple[str, str], ...] = ()
    """Folders, and the absolute paths that the process tree sees them at as well, where the kernel allows it
    (see system/mount_namespace.py, also for pairs with an empty part)."""
    caches: dict[str, str] = {}
    """Caches that its image has. Each replaces the machine's default for that variable, if there is one."""
    secret_env: dict[str, str] = {}
    """Added to the environment of the process, never written to disk."""
    secret_files: dict[str, str] = {}
    """Files that only this process tree sees, in memory: names below `SECRETS_FOLDER`, contents in base64."""
    masked: tuple[str, ...] = ()
    """Names in `secret_env` whose values are masked in the log. Those of `secret_files` always are."""
    private_tmp: bool = True
    """Whether it gets a TMPDIR of its own, which is removed with it. Not for a container engine's client, which keeps
    shared state there."""
    ports: dict[int, int] = {}
    """By port that the program listens on as it believes: the port it is given instead, on loopback. For its whole
    tree, and for its connections to itself. See `Machine.no_redirects`."""
    private_ports: bool = False
    """Its TCP ports admit only this user, where the kernel allows it (system/port_guard.py)."""
    observe: Observing | None = None
    """It is ignored in a sandbox, in a batch job, and with `ports` or `private_ports`."""
    preload: tuple[str, ...] = ()
    """Modules that its zygote shall have imported beforehand, where they are installed. Each set is another zygote."""
    command_folders: tuple[str, ...] = ()
    """Put on PATH right after the interpreter's folder."""
    durable: bool = True
    """Whether the launch has to be known after a loss of power, so that it is not made again. What may run again starts
    without waiting for the disk."""
    mounts: tuple[Mount, ...] = ()
    """What it sees in a sandbox besides what its project does. Each set is another zygote."""
    data_grant: str = ""
    """An encoded `DataGrant`: what it may read of a bucket besides its project's data."""
    socket: str = ""
    """A word of `argv` that names a Unix socket, which it creates and the server connects to."""
    log_folder: str = "/"
    """For a `shared` launch: the logs of its actions are below this folder."""
    urgent: bool = False
    """It is admitted ahead of every queue."""
    job: BatchJob | None = None
    service: Service | None = None

    @property
    def owner(self) -> tuple[str, str, str]:
        """The organization, project and domain that it runs for."""
        if not self.shared or self.action.project:
            return self.action.org, self.action.project, self.action.domain
        # A reusable worker's action is a placeholder. Tasks cannot override these variables.
        names = ("_U_ORG_NAME", "FLYTE_INTERNAL_EXECUTION_PROJECT", "FLYTE_INTERNAL_EXECUTION_DOMAIN")
        org, project, domain = (self.env.get(name, "") for name in names)
        return org, project, domain


class ProcessStatus(ExitFacts, frozen=True, kw_only=True, omit_defaults=True):
    """The status of a launch, as `Machine.observe` returns it. The inherited fields are set once it has ended."""

    state: ProcessState
    reason: str = ""
    imports: str = ""
    """Which libraries were preloaded, or why not."""
    pid: int = 0
    started_at: dt.datetime | None = None
    ended_at: dt.datetime | None = None
    exit_code: int | None = None
    killed: str = ""
    """Why *we* ended it (`abort`, `timeout`, ...); empty when we did not."""
    sandboxed: bool = False
    other_isolation: bool = False
    """It was adopted from a server with another `--isolation`."""
    warnings: tuple[str, ...] = ()
    """For its events, oldest first."""
    host: str = ""
    """Where it runs, if that is not this computer."""
    deadline: dt.datetime | None = None
    """When its host will terminate it."""
    refused: bool = False
    """It never started, and another launch would get the same `error`."""
    address: tuple[str, int] | None = None
    """Of its `Service`."""
    terminating: bool = False
    """Its host has begun to terminate it."""
    frozen: bool = False
    """The program of its `Service` is stopped, though its job runs."""


class Machine(Protocol):
    """Runs processes for plugins and apps, within a resource budget. Each launch is identified by its token."""

    @property
    def turns(self) -> ConcurrencySlots:
        """The concurrency slots in this machine's budget. The engine acquires them for every plugin."""

    async def start(self) -> None:
        """Adopt the processes that an earlier server left running. Call it before `observe`."""

    async def stop(self, *, keep: bool) -> None:
        """Shut down. With `keep`, processes and zygotes keep running for the next server; otherwise they are killed."""

    async def tokens(self) -> list[str]:
        """The tokens of all launches that have not been forgotten."""

    async def launch(self, spec: LaunchSpec) -> None:
        """Queue a process, which starts once the budget has room. A server restart drops launches that are still
        queued. Raises LaunchError if it can never start (the interpreter is missing, or it requests more than the
        machine has), and OSError if it cannot start now (the disk is full)."""

    async def observe(self, token: str) -> ProcessStatus:
        """Return the current status of a launch."""

    def had_memory_kill(self, token: str) -> bool:
        """Whether the kernel has killed a process of this running launch at its memory limit."""

    async def kill(self, token: str, *, why: str, grace: float = 5.0) -> None:
        """Send SIGTERM to the main process, then SIGKILL to the whole tree once it exits or after `grace` seconds, and
        wait for that. A queued launch is cancelled, and an unknown token is ignored."""

    async def forget(self, token: str, *, keep_work: bool = False) -> None:
        """Delete the records of a finished process, and its working folder unless `keep_work` is set."""

    async def no_redirects(self, interpreter: str, preload: tuple[str, ...] = ()) -> str:
        """Why `LaunchSpec.ports` does not work on this computer; empty when it does. Also has the zygote started that
        such launches will ask for. Raises LaunchError."""

    async def listening(self, token: str) -> list[int]:
        """TCP ports that something of the launch listens on now, as the kernel sees them."""

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        """Say that the process of `action` waits for its children (or no longer does): its CPU charge drops."""

    def on_change(self, callback: Callable[[ActionId], None]) -> None:
        """Call `callback(action)` on the event loop whenever the state of one of its processes changes, and when one
        begins to listen on a port that was redirected."""


class ChangeCallbacks:
    """For `Machine.on_change`: each is called once per action and iteration of the event loop."""

    def __init__(self) -> None:
        self.callbacks: list[Callable[[ActionId], None]] = []
        self._changed: set[ActionId] = set()

    def notify(self, action: ActionId) -> None:
        if not self._changed:
            asyncio.get_running_loop().call_soon(self._run)
        self._changed.add(action)

    def _run(self) -> None:
        changed, self._changed = self._changed, set()
        for action in changed:
            for callback in self.callbacks:
                try:
                    callback(action)
                except Exception:
                    structlog.get_logger("wingbeat.machine").exception("on_change_failed", action=str(action))


def impossible(argv: Sequence[str], env: Mapping[str, str]) -> str:
    """Why no process can get this command and these variables, whatever the program; empty when one can."""
    if not argv or not argv[0]:
        return "it has no command to run"
    if any("\0" in word for word in argv):
        return "its command contains a NUL character"
    for name, value in env.items():
        if not name or "=" in name or "\0" in name:
            return f"{name!r} is not a valid environment variable name"
        if "\0" in value:
            return f"its environment variable {name} contains a NUL character"
    return ""
