"""A profile: what one version of one file imported, as its attempts report it."""

from __future__ import annotations

from typing import Any

import msgspec

from wingbeat.machine.forkserver.fingerprints import Fingerprint
from wingbeat.machine.forkserver.libraries import FORK_SAFE, TESTED
from wingbeat.machine.forkserver.loading import Step
from wingbeat.machine.forkserver.openings import BODY

MAX_RESTARTS = 2
MAX_REVISIONS = 8
WORTHWHILE_SECONDS = 0.05
"""Untested libraries get a warm zygote only if importing them takes this much CPU time."""


class EditReport(msgspec.Struct):
    """See `EditVerifier` in forkserver/verifying.py."""

    fits: bool
    """Whether the profile of an earlier version of the bundle describes this one too."""
    later: tuple[str, ...] = ()
    tasks_with_openings: tuple[str, ...] = ()


class Profile(msgspec.Struct, kw_only=True):
    """See `Recorder` in forkserver/recording.py."""

    steps: tuple[Step, ...] = ()
    later: tuple[str, ...] = ()
    """The variables that the file sets after the last step, to any value."""
    skipped: dict[str, str] = {}
    """Packages that each attempt imports, with the reason."""
    own: frozenset[str] = frozenset()
    stamps: dict[str, int] = {}
    """Of code outside the bundle: site-packages folders and editable installs."""
    cold: str = ""
    """Why nothing is preloaded."""
    restarted: bool = False
    restarts: int = 0
    confirmed: bool = False
    expires: float = 0.0
    seconds: float = 0.0
    """CPU time of the steps."""
    filters: tuple[str, ...] = ()
    """The warning filters that existed after a step."""
    excluded: dict[str, str] = {}
    """Modules that must not be preloaded for this file, with the reason."""
    outdated: bool = False
    """The attempt restarted because a file that the zygote had read has changed."""
    revisions: int = 0
    """How often new exclusions have made a recording obsolete."""
    opening: tuple[str, ...] = ()
    """The imports that open the task's body."""
    body_steps: int = 0
    """How many of the steps follow the import of the file."""
    tasks_with_openings: tuple[str, ...] = ()
    reads_task: bool = False
    """The file reads the name or version of the task."""
    fingerprint: Fingerprint | None = None
    """Without one, the profile holds for no other version of the bundle."""
    not_preloaded: tuple[str, ...] = ()
    """Like `skipped`, with their dependencies."""

    def expectations(self) -> dict[str, Any]:
        """What a fork of the warm zygote checks itself against, besides the steps."""
        return {"later": self.later, "filters": self.filters, "opening": self.opening, "body_steps": self.body_steps}

    @property
    def worthwhile(self) -> bool:
        return self.seconds >= WORTHWHILE_SECONDS or any(step.package in TESTED for step in self.steps)

    @property
    def preloads(self) -> bool:
        return self.confirmed and not self.cold and self.worthwhile

    def revise(self, reason: str) -> None:
        """Have the next attempt record again, around new exclusions."""
        self.revisions += 1
        self.cold, self.confirmed = reason, self.revisions > MAX_REVISIONS

    def follow(self, earlier: Profile | None) -> None:
        """Decide whether to rely on this report, given the one before it."""
        before = earlier or Profile()
        self.restarts, self.revisions = before.restarts, before.revisions
        if self.outdated and (before.outdated or not before.restarts):
            self.excluded = {}  # A new zygote reads the file again. Exclude its reader only if that does not help.
        found, self.excluded = self.excluded, before.excluded | self.excluded
        if found:
            self.revisions -= found.keys() <= before.excluded.keys()  # Concurrent reports count once.
            self.revise(min(found.values()))
        elif self.restarted:
            # Once may be a changed configuration file or a passing failure: record again. Concurrent ones count once.
            self.restarts += not (earlier and earlier.restarted)
            self.confirmed = self.restarts >= MAX_RESTARTS
        elif earlier and earlier.cold and earlier.confirmed:
            self.cold, self.confirmed = earlier.cold, True
        elif earlier is None or earlier.cold:
            # Values that the file computes may differ each time: see them twice.
            self.confirmed = not any(step.variable for step in self.steps)
        else:
            self.confirmed = True
            varying = [step for step in set(self.steps) ^ set(earlier.steps) if step.variable]
            names = {step.variable for step in varying if not step.origin}
            if names and self.body_steps:  # The imports at the top of the file may precede it.
                self.excluded[BODY] = f"the task's file sets {min(names)} differently between attempts"
                self.revise(self.excluded[BODY])
            elif names:
                self.cold = (
                    f"the task's file sets {min(names)} differently between attempts; "
                    "give it a fixed value or set it below the imports"
                )
            elif varying:
                text = "importing {} sets {} differently between attempts; import it last"
                found = {f"${x.variable}": text.format(x.origin.partition(".")[0], x.variable) for x in varying}
                self.excluded |= found
                self.revise(min(found.values()))

    def describe(self, warm: frozenset[str] = frozenset()) -> str:
        """`warm` has the packages of the zygote that the launch forks from."""
        names = ", ".join(sorted({step.package for step in self.steps if step.module} | (warm & FORK_SAFE)))
        parts = []
        if self.cold:
            parts.append(f"libraries not preloaded: {self.cold}")
        elif names and self.worthwhile:
            parts.append(f"preloaded {names}" if warm else f"imported {names}; later attempts can have them preloaded")
        groups = [
            f"{', '.join(name for name, why in self.skipped.items() if why == reason)} ({reason})"
            for reason in dict.fromkeys(self.skipped.values())
        ]
        if groups:
            parts.append(f"imported by each attempt: {', '.join(groups)}")
        if BODY in self.excluded and not self.cold:
            parts.append(f"imports in the body not preloaded: {self.excluded[BODY]}")
        return "; ".join(parts)
