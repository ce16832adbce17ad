"""The result of comparing two bundles. It keeps no source."""

from __future__ import annotations

import enum
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

PICKLE_CHANGED = "the pickled bundle changed"


class Ignoring(enum.IntEnum):
    """What a verdict leaves out, in a task's specification and in the source that declares it."""

    NOTHING = 0
    IMAGE = 1
    ENVIRONMENT = 2
    """The image, environment variables, list of secrets, pod template and plugin configuration."""


@dataclass(frozen=True)
class Verdict:
    """Why results of one task may differ. An empty reason means that the edits cannot have affected them."""

    code: str = ""
    """For the task, with everything that it calls."""
    own: str = ""
    """Without the tasks and traces that it calls."""
    traces: Mapping[str, str] = field(default_factory=dict)
    """For the traces whose reason is not `code`."""
    pickles: str = ""
    """For an input that is a pickle."""
    ambiguous: bool = False
    """Whether another `sys.path` could select other modules."""
    compared: bool = True
    """False if it is not known whether anything has changed."""

    @classmethod
    def of_all(cls, reason: str, *, compared: bool = True) -> Verdict:
        return cls(reason, reason, compared=compared)

    def of_trace(self, name: str) -> str:
        """A trace's code is unchanged if its function and its task's own code are."""
        return self.traces.get(name, self.code)


@dataclass(frozen=True)
class TaskEdits:
    verdicts: tuple[Verdict, ...]
    """Indexed by `Ignoring`. The last one also stands for those that are missing."""
    mentions_run: bool
    """Whether its code, with all that it calls, may read the identity of its run."""


@dataclass(frozen=True)
class Edits:
    otherwise: Verdict
    """For a task that was not found."""
    tasks: Mapping[tuple[str, str], TaskEdits] = field(default_factory=dict)
    """By module and name, for each function of both bundles whose decorators may make it a task."""
    changed_paths: frozenset[str] = frozenset()
    """The data files that differ, the folders that came or went, and with a final slash those with other names."""
    of_source: Edits | None = None
    """If there are such paths: the result for tasks that used none of them."""

    @classmethod
    def not_compared(cls, why: str) -> Edits:
        return cls(Verdict.of_all(f"nothing was compared, because {why}", compared=False))

    def of(self, module: str, name: str, ignoring: Ignoring = Ignoring.NOTHING) -> Verdict:
        task = self.tasks.get((module, name))
        return task.verdicts[min(ignoring, len(task.verdicts) - 1)] if task else self.otherwise

    def for_reader_of(self, paths: frozenset[str]) -> Edits:
        """For a task that is known to have used only these paths of the bundle."""
        if self.of_source is None:
            return self
        if used := sorted(self.changed_paths & paths):
            named = used[0] if len(used) == 1 else f"{used[0]} and {len(used) - 1:,} more"
            return Edits(Verdict.of_all(f"it used {named}, which changed"))
        return self.of_source

    def mentions_run(self, module: str, name: str) -> bool:
        task = self.tasks.get((module, name))
        return task is None or task.mentions_run


def encode(edits: Edits) -> str:
    """One line of JSON, in which tasks with equal results share them."""
    of_source = _as_lists(edits.of_source) if edits.of_source else None
    return json.dumps([_as_lists(edits), sorted(edits.changed_paths), of_source])


def decode(line: bytes) -> Edits:
    whole, changed_paths, of_source = json.loads(line)
    edits = _from_lists(*whole)
    return Edits(edits.otherwise, edits.tasks, frozenset(changed_paths), of_source and _from_lists(*of_source))


def _as_lists(edits: Edits) -> list[Any]:
    groups: dict[str, dict[str, list[str]]] = {}
    for (module, name), task in edits.tasks.items():
        result = json.dumps([[vars(each) for each in task.verdicts], task.mentions_run])
        groups.setdefault(result, {}).setdefault(module, []).append(name)
    return [vars(edits.otherwise), [[*json.loads(result), names] for result, names in groups.items()]]


def _from_lists(otherwise: dict[str, Any], groups: list[Any]) -> Edits:
    tasks = {}
    for verdicts, mentions_run, modules in groups:
        task = TaskEdits(tuple(Verdict(**each) for each in verdicts), mentions_run)
        tasks.update({(module, name): task for module, names in modules.items() for name in names})
    return Edits(Verdict(**otherwise), tasks)
