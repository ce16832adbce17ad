"""What the local back end keeps of each app, so that the next server goes on where this one ended.

<root>/<name>-<hash of the identity>/app.json   what shall run, what serves, which replicas there are
<root>/<name>-<hash of the identity>/logs/      a log for each replica, see `logs.py`

Variables and keys of apps are in there, so nobody else can read it.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import os
from pathlib import Path

import msgspec
from flyteidl2.app.app_definition_pb2 import Spec

from wingbeat.apps.backend import AppId, Revision
from wingbeat.sdk.filesystem.removal import remove_tree


class Instance(msgspec.Struct, kw_only=True):
    """One replica as it is written down, before anything of it is started."""

    name: str
    """Also names its launch."""
    revision: int
    port: int
    """The loopback port that requests go to."""
    by_command: bool = False
    """Its command is told that port; otherwise what it binds is led there."""
    born: float
    """Seconds since 1970."""
    ready: bool = False
    """It has answered once."""
    private_port: bool = False
    """It was launched with `LaunchSpec.private_ports`."""
    leaving: bool = False
    host: str = ""
    """For a job: the address of its node, which `port` belongs to. Both are unset until it has started."""
    restart: int = 0
    """The rolling restart that was in progress when it was created."""


class AppState(msgspec.Struct, kw_only=True):
    version: int = 1
    app: AppId
    wanted: Revision | None = None
    """None or `stopped`: nothing shall run."""
    serving: Revision | None = None
    """What requests go to: the wanted revision, or the one before it while that is not ready."""
    stopped: bool = False
    count: int = 0
    """Replicas that the load asked for last."""
    instances: list[Instance] = []
    requests: int = 0
    counted: int = 0
    """The data plane's own counter when `requests` was updated. A data plane can outlive the server."""
    counted_revisions: frozenset[int] = frozenset()
    """Those whose requests that counter summed."""
    last_wake: dt.datetime | None = None

    def count_requests(self, counter: int, revisions: frozenset[int]) -> None:
        """`counter` is the data plane's sum for the `revisions` that are routed to now."""
        before = self.counted_revisions or revisions
        if before == revisions and counter >= self.counted:
            self.requests += counter - self.counted
        elif before == revisions or before.isdisjoint(revisions):  # A new data plane, or a rollout.
            self.requests += counter
        self.counted, self.counted_revisions = counter, revisions

    @property
    def restart(self) -> int:
        """The id of the rolling restart in progress."""
        return self.wanted.restart if self.wanted and not self.stopped else 0

    def predates_restart(self, instance: Instance) -> bool:
        return self.restart not in (0, instance.restart)


def folder_of(root: Path, app: AppId) -> Path:
    identity = "/".join((app.org, app.project, app.domain, app.name))
    return root / f"{app.name[:40]}-{hashlib.sha256(identity.encode()).hexdigest()[:12]}"


def save(folder: Path, state: AppState, *, durable: bool) -> None:
    """Write it whole or not at all; with `durable` so that it survives a loss of power. Raises OSError."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = folder / "app.json.new"
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with open(descriptor, "wb") as file:
        file.write(msgspec.json.encode(state))
        if durable:
            file.flush()
            os.fsync(file.fileno())
    temporary.replace(folder / "app.json")


def load_all(root: Path) -> list[tuple[Path, AppState]]:
    """Every app that something is kept of. One that cannot be read is left out: whoever keeps the records asks for it
    again."""
    found = []
    for path in sorted(root.glob("*/app.json")):
        try:
            state = msgspec.json.decode(path.read_bytes(), type=AppState)
        except (OSError, msgspec.DecodeError):
            continue
        state.wanted, state.serving = _as_deployed(state.wanted), _as_deployed(state.serving)
        found.append((path.parent, state))
    return found


def _as_deployed(revision: Revision | None) -> Revision | None:
    """Its spec says whether it requires authentication. The server that stored it may not have enforced that."""
    if revision is None or not revision.spec or Spec.FromString(revision.spec).security_context.allow_anonymous:
        return revision
    return msgspec.structs.replace(revision, requires_auth=True)


def remove(folder: Path) -> None:
    remove_tree(folder)
