"""The owner record, which is stored at the place that it protects."""

from __future__ import annotations

import hashlib
import string
from collections.abc import Mapping

import msgspec


class Owner(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An installation. Only `home` identifies it: its host, path and database may change."""

    home: str
    """Identifies its data folder or namespace. A copy of either has another."""
    installation: str = ""
    """Identifies its database, and is the same in a copy or a restored backup."""
    host: str = ""
    """The host name, or the address of the cluster."""
    folder: str = ""
    namespace: str = ""
    started: int = 0
    """When its server started, in microseconds since 1970. 0 on Kubernetes, and at a place in the data folder."""
    stopped: bool = False
    """Its server has shut down. Only a PostgreSQL database records this."""

    def __str__(self) -> str:
        if self.namespace:
            return f"namespace {self.namespace} ({self.home}) of the cluster at {self.host}"
        return f"the data folder {self.folder} on host {self.host}" if self.folder else "an unknown installation"


UNKNOWN = Owner(home="unknown")
"""Whoever wrote the data that a new installation found without a record."""


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """Who owns a place. There are several owners only if they used it before there was a record."""

    place: str
    """Where it was written. A record that is found elsewhere was copied with the data."""
    owners: tuple[Owner, ...]
    epoch: int = 0
    """Counts the owners that were replaced."""
    verified: bool = True
    """False if the place was in use when the record was created, perhaps also by a release that writes none."""

    def entry(self, home: str) -> Owner | None:
        return next((owner for owner in self.owners if owner.home == home), None)

    @property
    def token(self) -> str:
        """The value of `take_over`. It changes with the owners, so one that stays in the settings works only once.
        Only letters, or YAML could read it as a number."""
        digest = hashlib.sha256(repr((sorted(owner.home for owner in self.owners), self.epoch)).encode()).digest()
        return "".join(string.ascii_lowercase[byte % 26] for byte in digest[:8])

    def encode(self) -> bytes:
        return msgspec.json.format(msgspec.json.encode(self)) + b"\n"


def decode(data: bytes) -> Record | None:
    """None for a damaged record, which counts as a missing one."""
    try:
        record = msgspec.json.decode(data, type=Record)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    return record if record.owners else None


def take_over_option(me: Owner, *records: Record) -> str:
    token = "-".join(dict.fromkeys(record.token for record in records))
    return f"--take-over {token}" + (f" (Helm: --set settings.take_over={token})" if me.namespace else "")


class NotOwner(Exception):
    """Another installation owns places that this one is configured with. `records` has theirs, by description."""

    def __init__(self, me: Owner, records: Mapping[str, Record]) -> None:
        first = next(iter(records.values()))
        self.owner = first.entry(me.home) or first.owners[0]
        if self.owner.home == me.home:
            super().__init__(f"a newer server on host {self.owner.host} uses the data folder {me.folder}; run only one")
            return
        by_owner: dict[str, list[str]] = {}
        for what, record in records.items():
            by_owner.setdefault(" and ".join(map(str, record.owners)), []).append(what)
        facts = "; ".join(
            f"{' and '.join(places)} belong{'s' * (len(places) == 1)} to {owners}"
            for owners, places in by_owner.items()
        )
        remedy = "Use that installation, or give this one its own. To replace that one for good, stop it and"
        if str(self.owner) == str(me):
            facts += ", as it was before it was deleted or replaced"
            remedy = "Restore its backup there, or go on without its runs:"
        super().__init__(f"{facts}. {remedy} repeat this command with {take_over_option(me, *records.values())}")
