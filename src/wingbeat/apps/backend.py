"""What the app service knows of whatever runs the apps: this machine, or Knative.

Above this protocol live names, URLs, validation, the revision hash, records, conditions and watches. Below it live
processes or pods, routing, waking and scaling. A back end is level-based: `apply` says what shall be, `observe` tells
what is, and `changes` says for which apps it is worth looking again. Every method is idempotent.
"""

from __future__ import annotations

import datetime as dt
import enum
from collections.abc import AsyncIterator
from typing import Any, Protocol

import msgspec

from wingbeat.logs import LogLine


class AppId(msgspec.Struct, frozen=True, order=True):
    """The identity of an app. Nothing is keyed by less."""

    org: str
    project: str
    domain: str
    name: str

    def __str__(self) -> str:
        return f"{self.project}/{self.domain}/{self.name}"


class ScaleMetric(enum.StrEnum):
    CONCURRENCY = "concurrency"
    """Requests in flight for each replica; open WebSockets count."""
    RATE = "rps"
    """Requests per second for each replica."""


class Scale(msgspec.Struct, frozen=True, kw_only=True):
    minimum: int = 0
    maximum: int = 1
    """At least 1. A maximum of 0 is refused at the edge: Knative would take it for no limit."""
    metric: ScaleMetric = ScaleMetric.CONCURRENCY
    target: float = 100.0
    """Of the metric, for each replica, before utilization is taken off."""
    idle_seconds: float = 60.0
    """Without a request for so long, an app whose minimum is 0 goes to zero."""
    limit: int = 0
    """Requests that one replica gets at once; more wait. 0 is no limit."""


class Timeouts(msgspec.Struct, frozen=True, kw_only=True):
    """Seconds; 0 is no limit."""

    request: float = 300.0
    first_byte: float = 0.0
    idle: float = 0.0
    websocket: float = 0.0
    """For which a WebSocket may be open; `request` is not asked of it."""


class SecretVariable(msgspec.Struct, frozen=True):
    """A secret that the app gets as an environment variable. Its value is looked up at each start of a replica, and
    written down nowhere."""

    variable: str
    key: str
    group: str = ""
    as_file: bool = False
    """It is a file, where the SDK expects it; the variable, if it has a name, holds the path."""


class Secrets(Protocol):
    async def value(self, app: AppId, group: str, key: str) -> bytes | None:
        """The secret as seen from the app's project and domain; None where there is none."""


class Share(msgspec.Struct, frozen=True, kw_only=True):
    """A revision that is reached too, whichever is the newest."""

    revision: int
    percent: int = 0
    """Of the app's requests. What all shares leave of 100 goes to the newest revision."""
    tag: str = ""
    """An address of its own: `<tag>-<label>.<base domain>`."""


class Revision(msgspec.Struct, frozen=True, kw_only=True):
    """One version of an app, with all that a back end needs to run and route it.

    What runs never changes under one number. How it is reached and scaled may: see `AppBackend.apply`.
    """

    app: AppId
    label: str
    """The DNS label that belongs to this app alone; host names are made of it."""
    number: int
    """1 for the first revision of an app, then always higher: a rollback is a new revision with an old spec."""
    deployment_id: str
    """Hash of what matters to what runs."""
    spec: bytes
    """The serialized `flyteidl2.app.Spec` as the app was deployed."""
    image: str = ""
    argv: tuple[str, ...] = ()
    """Command and arguments, with templates rendered."""
    env: dict[str, str] = {}
    """The client's variables and those of the contract; the back end adds PORT."""
    credential: str = ""
    """On a cluster: when the token in `env` was issued, in microseconds. A restart revokes the earlier ones."""
    secrets: tuple[SecretVariable, ...] = ()
    port: int = 8080
    """What the app declares to listen on."""
    h2c: bool = False
    """It speaks HTTP/2 without TLS (gRPC)."""
    readiness_path: str = ""
    """Empty: ready once it has given any response."""
    liveness_path: str = ""
    """Asked from time to time; a replica that does not answer there is replaced. Empty: when it accepts none."""
    cpus: float = 0.0
    memory: int = 0
    """Bytes; also the limit."""
    gpus: int = 0
    public: bool = True
    """False: answers only at its internal address."""
    requires_auth: bool = False
    """Its public addresses answer only who brings one of the `keys`."""
    keys: dict[str, str] = {}
    """Each with its name, which the app gets as `X-Flyte-User`. Accepted as `Authorization: Bearer <key>`. Printable
    ASCII without blanks. As secret as a password: whoever writes them down does so in files that only the owner can
    read."""
    hosts: tuple[str, ...] = ()
    """Custom domains."""
    sticky: bool = False
    """Who comes again reaches the same replica, as long as there is that one. Known by a cookie."""
    scale: Scale = Scale()
    timeouts: Timeouts = Timeouts()
    shares: tuple[Share, ...] = ()
    """Who gets requests beside this revision, or in its place."""
    others: tuple[Revision, ...] = ()
    """The revisions that `shares` name, except this one. They have to be kept up as long as they are named."""
    template: dict[str, Any] = {}
    """On a cluster: what Knative makes replicas of (`spec.template` of a Service). It holds all that is said of what
    runs above."""
    grant: str = ""
    """An encoded `DataGrant`: the stored data that its sandboxes see besides their project's."""
    start_timeout: float = 0.0
    """Seconds that a replica may take to become ready; 0 leaves it to the back end."""
    read_only_parameters: bool = False
    """It does not modify its downloaded parameters, so they may be links to the stored files."""
    act_as_caller: bool = False
    """Its requests carry a token for calling the API as their user."""
    preflights: bool = False
    """With `requires_auth`: CORS preflights reach it without a credential."""
    queue: str = ""
    """The queue of a batch scheduler, if its replicas are jobs."""
    gpu_type: str = ""
    """Set only with a `queue`."""
    restart: int = 0
    """The id of a rolling restart in progress. Every replica of the app that was started before it is replaced once a
    successor is ready. Applying 0 ends the restart, and keeps the replicas that serve."""
    fallback: Revision | None = None
    """The earlier revision that last served in place of this one. A start brings it back, until this one answers."""

    @property
    def is_protected(self) -> bool:
        return self.requires_auth or not self.public


class RevisionPhase(enum.StrEnum):
    PENDING = "pending"
    """Nothing runs yet; the reason says what it waits for."""
    DEPLOYING = "deploying"
    """A replica is starting, or does not answer yet."""
    READY = "ready"
    """It takes traffic, or would: it may be at zero, see `replicas`."""
    FAILED = "failed"
    """It never became ready, or does not stay up. An older revision may go on serving."""
    RETIRED = "retired"
    """A newer one took over, or the app was stopped."""


class ReplicaState(enum.StrEnum):
    PENDING = "pending"
    DEPLOYING = "deploying"
    ACTIVE = "active"
    DRAINING = "draining"
    FAILED = "failed"
    STOPPED = "stopped"


class Replica(msgspec.Struct, frozen=True, kw_only=True):
    app: AppId
    revision: int
    name: str
    """Unique on this back end for all time, so that a log belongs to one replica."""
    state: ReplicaState
    reason: str = ""
    """In words: an exit code, a signal, the last lines of a log."""
    started_at: dt.datetime | None = None


class RevisionStatus(msgspec.Struct, frozen=True, kw_only=True):
    number: int
    phase: RevisionPhase
    reason: str = ""
    """One word in CamelCase (`ProbeFailed`, `CrashLoop`, `OutOfMemory`, ...); empty when all is well."""
    message: str = ""
    """For people: what happened, with the last lines of the log, and what to do."""


class RestartStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of `Revision.restart`."""

    id: int
    done: bool = False
    failure: str = ""
    """Why the new replicas do not start."""


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """What is true of one app now."""

    revisions: tuple[RevisionStatus, ...] = ()
    """Those that the back end still knows, oldest first."""
    serving: int = 0
    """Number of the revision that requests reach; 0 is none."""
    replicas: tuple[Replica, ...] = ()
    scaling: str = ""
    """`up`, `down`, `from-zero`, or empty."""
    requests: int = 0
    """Since the app was created, as far as known."""
    last_wake: dt.datetime | None = None
    url: str = ""
    """Where the back end itself says that the app is reached from outside; empty where that is a rule of the server."""
    restart: RestartStatus | None = None
    stopping: bool = False
    """The app is stopped, but a request could still start a replica."""
    unfinished: bool = False
    """The back end's next step needs another call of `apply` or `stop`."""


class ReplicaLogLine(msgspec.Struct, frozen=True):
    replica: str
    at: dt.datetime
    text: str
    """Without its line end."""
    system: bool = False
    """Not printed by the app: what the back end notes about the replica."""

    @classmethod
    def of(cls, replica: str, line: LogLine) -> ReplicaLogLine:
        return cls(replica, line.timestamp, line.text, line.originator == "system")


class BackendUnavailable(Exception):
    """It cannot serve apps here; the message says what to do."""


class AppBackend(Protocol):
    async def start(self) -> None:
        """Take up what an earlier server left running. Called before anything else, and again when it has raised
        BackendUnavailable."""

    async def close(self, *, keep: bool) -> None:
        """Let go; with `keep`, apps go on serving without us."""

    async def check(self, revision: Revision) -> None:
        """Whether it would take this revision, which has no label or number yet; nothing changes. Raises
        `control.errors.InvalidRequest` where it would not."""

    async def apply(self, revision: Revision) -> None:
        """Make this revision the one that shall serve. Returns when that is durable, not when it serves: the new one
        is started and probed beside the old, takes over when it is ready, and then the old one is drained. A new
        revision that never gets ready takes no traffic. Also starts a stopped app.

        Called again for each running app when a server starts, and whenever something about its reach has changed:
        under a number that is known already, a new `label`, `hosts`, `public`, `requires_auth`, `keys`, `sticky`,
        `scale`, `timeouts`, `shares` or `others` takes effect without a new replica. With another `env` (the server has
        another port) replicas are replaced. Everything else is as it was."""

    async def stop(self, app: AppId) -> None:
        """No replica and no public address, until `apply`; a request does not wake it. Unknown apps are fine."""

    async def delete(self, app: AppId) -> None:
        """End and forget everything of it, logs included. Unknown apps are fine."""

    async def observe(self, app: AppId) -> Observation: ...

    def changes(self) -> AsyncIterator[AppId]:
        """Apps of which `observe` has something new to tell; without end. Missed ones are told again, not lost."""

    def logs(
        self, app: AppId, *, replica: str = "", follow: bool = False, tail: int = 1000
    ) -> AsyncIterator[ReplicaLogLine]:
        """The last `tail` lines of each replica, ended ones too, in the order of time; then, with `follow`, what comes,
        from new replicas too, without end. With `replica` only its lines, and with `follow` until it has ended; none
        for a replica that was never one of this app."""
