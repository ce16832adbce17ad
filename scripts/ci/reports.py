"""Reads the JUnit files of a stage. tests/conftest.py has every pytest run write one."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

_XDIST_GROUP = re.compile(r"@[^@\]]*$")


@dataclass(frozen=True)
class Case:
    file: str
    name: str
    seconds: float
    skipped: str | None
    """The reason."""
    failure: str | None
    """The first line of the message."""

    @property
    def id(self) -> str:
        return f"{self.file}::{self.name}"


def read(folder: Path) -> Iterator[Case]:
    for path in sorted(folder.glob("*.xml")):
        for case in ElementTree.parse(path).iter("testcase"):
            skip = case.find("skipped")
            reason = None if skip is None else skip.get("message", "")
            problems = (each.get("message", "") for each in case if each.tag in ("failure", "error"))
            failure = next((message.partition("\n")[0] for message in problems), None)
            name = _XDIST_GROUP.sub("", case.get("name", ""))
            yield Case(case.get("file", ""), name, float(case.get("time", 0)), reason, failure)


def slowest_files(cases: Iterable[Case], count: int = 5) -> list[tuple[str, float]]:
    seconds: dict[str, float] = defaultdict(float)
    for case in cases:
        seconds[case.file] += case.seconds
    return sorted(seconds.items(), key=lambda each: -each[1])[:count]
