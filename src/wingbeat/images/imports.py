"""A guess at the modules that importing one will load, from its text alone. A wrong guess only costs time."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

_IMPORT = re.compile(r"^(?:import ([\w.]{1,200})|from (\.{0,9})([\w.]{0,200}) import (\([^()]*\)|.*))", re.MULTILINE)
"""Not indented, so not conditional. The bounds limit the work on any text."""
_PACKAGES = "/site-packages/"


def imported_by(path: str, read: Callable[[str], str | None]) -> list[str]:
    """The sources that the one at `path` leads to, itself included, in the order in which Python would load them.
    `read` returns the text of a source, or None to leave it out; it must do that for a source that it has returned."""
    found, pending = [], [path]
    while pending:
        if (text := read(source := pending.pop())) is not None:
            found.append(source)
            pending += reversed(list(_candidates(source, text)))
    return found


def _candidates(source: str, text: str) -> Iterator[str]:
    root, _, below = source.partition(_PACKAGES)
    package = below.split("/")[:-1]
    for plain, dots, module, names in _IMPORT.findall(text):
        parts = [
            *(package[: len(package) + 1 - len(dots)] if dots else ()),
            *filter(None, (plain or module).split(".")),
        ]
        modules = [parts[:end] for end in range(1, len(parts) + 1)]
        modules += ([*parts, name] for name in re.findall(r"\w+", names))
        for each in modules:
            stem = root + _PACKAGES + "/".join(each)
            yield from (f"{stem}/__init__.py", f"{stem}.py")
