"""The stage table, `.ci/stages.toml`."""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

_LIST = re.compile(r"(?<=\s)@([\w-]+)")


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
    cpu_seconds: int = 0
    gate: bool = False
    scheduled: bool = False
    """It runs on a schedule instead of in `full`."""
    optional: bool = False
    """It runs only when it is named."""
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

    def full(self) -> list[Stage]:
        return without_parts([stage for stage in self.stages.values() if not (stage.optional or stage.scheduled)])

    def scheduled(self) -> list[Stage]:
        return without_parts([stage for stage in self.stages.values() if stage.scheduled])

    def slow(self) -> list[Stage]:
        return [stage for stage in self.full() if not stage.gate]

    def affected(self, paths: Iterable[str], commands: Mapping[str, str] | None = None) -> list[Stage]:
        """`commands` are the stages' commands before the change; a stage whose commands differ is affected too."""
        changed = list(paths)

        def is_affected(stage: Stage) -> bool:
            edited = commands is not None and commands.get(stage.name) != stage.run
            return not stage.optional and (edited or any(map(stage.is_touched_by, changed)))

        return without_parts(list(filter(is_affected, self.stages.values())))


def matches(path: str, guard: str) -> bool:
    """A guard is a file, a folder, or a pattern for either."""
    return fnmatchcase(path, guard) or fnmatchcase(path, f"{guard}/*")


def without_parts(stages: list[Stage]) -> list[Stage]:
    """Leaves out the stages that another of `stages` includes."""
    names = {stage.name for stage in stages}
    return [stage for stage in stages if stage.part_of not in names]


def load(path: Path) -> Table:
    """`path` is stages.toml. Raises ValueError."""

    def read(name: str) -> str:
        file = path.with_name(name)
        return file.read_text(encoding="utf-8") if file == path or file.exists() else ""

    try:
        return parse(read)
    except KeyError as error:
        raise ValueError(f"{path} lacks {error}; the keys of a stage are described at its top") from None
    except (TypeError, ValueError) as error:
        raise ValueError(f"{path}: {error}") from None


def parse(read: Callable[[str], str]) -> Table:
    """`read` returns the text of a file of `.ci`, which is empty if there is none."""
    names = ("stages.toml", "tests.toml")
    content, lists = (tomllib.loads(read(name).removeprefix("\ufeff")) for name in names)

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

    def tests(name: str) -> list[str]:
        if name not in lists:
            raise ValueError(f"it uses the tests '@{name}'; list them in tests.toml")
        return list(dict.fromkeys(f"tests/{test}" for group in lists[name].values() for test in group))

    def stage(name: str, fields: dict[str, Any]) -> Stage:
        listed = [test.partition("::")[0] for each in _LIST.findall(fields["run"]) for test in tests(each)]
        guards = (*expand(fields["guards"]), *listed)
        run = _LIST.sub(lambda match: shlex.join(tests(match[1])), fields["run"])
        return Stage(name, **fields | {"needs": tuple(map(need, fields["needs"])), "guards": guards, "run": run})

    stages = {name: stage(name, fields) for name, fields in content["stages"].items()}
    skips = (Skip(tuple(each["tests"]), each["reason"], need(each["without"])) for each in content.get("skips", ()))
    return Table(stages, tuple(skips))
