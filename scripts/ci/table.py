"""The stage table, `.ci/stages.toml`."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path


@dataclass(frozen=True)
class Need:
    name: str
    check: str
    """A command that succeeds when the need is met. It may install into the tool cache."""
    packages: str = ""
    """Debian packages to install if the check fails."""
    exclusive: bool = False
    """Only one stage at a time can use it."""


@dataclass(frozen=True)
class Skip:
    """Tests that may be skipped on a host that lacks the need `without`."""

    tests: tuple[str, ...]
    reason: str
    without: Need

    def covers(self, test: str) -> bool:
        return any(test.startswith(prefix) for prefix in self.tests)


@dataclass(frozen=True)
class Stage:
    name: str
    about: str
    needs: tuple[Need, ...]
    guards: tuple[str, ...]
    seconds: int
    run: str
    gate: bool = False
    alone: bool = False
    part_of: str = ""
    """The stage that includes this one."""

    def can_run_beside(self, other: Stage) -> bool:
        return not (self.alone or other.alone or any(need.exclusive and need in other.needs for need in self.needs))

    def is_touched_by(self, path: str) -> bool:
        return any(matches(path, guard) for guard in self.guards)


@dataclass(frozen=True)
class Table:
    stages: dict[str, Stage]
    skips: tuple[Skip, ...]

    def gate(self) -> list[Stage]:
        return [stage for stage in self.stages.values() if stage.gate]

    def affected(self, paths: Iterable[str]) -> list[Stage]:
        changed = list(paths)
        return without_parts([stage for stage in self.stages.values() if any(map(stage.is_touched_by, changed))])


def matches(path: str, guard: str) -> bool:
    """A guard is a file, a folder, or a pattern for either."""
    return fnmatchcase(path, guard) or fnmatchcase(path, f"{guard}/*")


def without_parts(stages: list[Stage]) -> list[Stage]:
    """Leaves out the stages that another of `stages` includes."""
    names = {stage.name for stage in stages}
    return [stage for stage in stages if stage.part_of not in names]


def load(path: Path) -> Table:
    content = tomllib.loads(path.read_text(encoding="utf-8-sig"))
    needs = {name: Need(name, **fields) for name, fields in content.get("needs", {}).items()}
    groups = content.get("paths", {})

    def need(name: str) -> Need:
        if name not in needs:
            raise ValueError(f"{path} uses the need '{name}'; define it under [needs]")
        return needs[name]

    def expand(guards: Iterable[str]) -> tuple[str, ...]:
        return tuple(each for guard in guards for each in (expand(groups[guard[1:]]) if guard[0] == "@" else [guard]))

    stages = {
        name: Stage(name, **fields | {"needs": tuple(map(need, fields["needs"])), "guards": expand(fields["guards"])})
        for name, fields in content["stages"].items()
    }
    skips = (Skip(tuple(each["tests"]), each["reason"], need(each["without"])) for each in content.get("skips", ()))
    return Table(stages, tuple(skips))
