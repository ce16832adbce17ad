"""The stage table, `.ci/stages.toml`."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Need:
    name: str
    check: str
    """A command that succeeds when the need is met. It may install into the tool cache."""
    packages: str = ""
    """Debian packages to install if the check fails."""
    exclusive: bool = False
    """Only one stage at a time can use it."""
    guards: tuple[str, ...] = ()
    """The files that provide it. Every stage with this need guards them."""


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
        guards = (*self.guards, *(guard for need in self.needs for guard in need.guards))
        return any(matches(path, guard) for guard in guards)


@dataclass(frozen=True)
class Table:
    stages: dict[str, Stage]
    skips: tuple[Skip, ...]

    def gate(self) -> list[Stage]:
        return [stage for stage in self.stages.values() if stage.gate]

    def affected(self, paths: Iterable[str], commands: Mapping[str, str] | None = None) -> list[Stage]:
        """`commands` are the stages' commands before the change; a stage whose commands differ is affected too."""
        changed = list(paths)

        def is_affected(stage: Stage) -> bool:
            edited = commands is not None and commands.get(stage.name) != stage.run
            return edited or any(map(stage.is_touched_by, changed))

        return without_parts(list(filter(is_affected, self.stages.values())))


def matches(path: str, guard: str) -> bool:
    """A guard is a file, a folder, or a pattern for either."""
    return fnmatchcase(path, guard) or fnmatchcase(path, f"{guard}/*")


def without_parts(stages: list[Stage]) -> list[Stage]:
    """Leaves out the stages that another of `stages` includes."""
    names = {stage.name for stage in stages}
    return [stage for stage in stages if stage.part_of not in names]


def load(path: Path) -> Table:
    """Raises ValueError."""
    try:
        return _parse(tomllib.loads(path.read_text(encoding="utf-8-sig")))
    except KeyError as error:
        raise ValueError(f"{path} lacks {error}; the keys of a stage are described at its top") from None
    except (TypeError, ValueError) as error:
        raise ValueError(f"{path}: {error}") from None


def _parse(content: dict[str, Any]) -> Table:
    def expand(guards: Iterable[str]) -> tuple[str, ...]:
        return tuple(each for guard in guards for each in (expand(group(guard[1:])) if guard[0] == "@" else [guard]))

    def group(name: str) -> list[str]:
        if name not in content.get("paths", {}):
            raise ValueError(f"it uses the paths '@{name}'; define them under [paths]")
        return list(content["paths"][name])

    def need(name: str) -> Need:
        if (fields := content.get("needs", {}).get(name)) is None:
            raise ValueError(f"it uses the need '{name}'; define it under [needs]")
        return Need(name, **fields | {"guards": expand(fields.get("guards", ()))})

    stages = {
        name: Stage(name, **fields | {"needs": tuple(map(need, fields["needs"])), "guards": expand(fields["guards"])})
        for name, fields in content["stages"].items()
    }
    skips = (Skip(tuple(each["tests"]), each["reason"], need(each["without"])) for each in content.get("skips", ()))
    return Table(stages, tuple(skips))
