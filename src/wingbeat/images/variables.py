"""The variables of an image as its tasks get them: references expanded as Docker's ENV does, its paths as here.

The rules are those of Docker's reference of `ENV`: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:+instead}`, and
`\\$` for a dollar sign. A reference to the variable itself means its value before. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

_REFERENCE = re.compile(
    r"\\(?P<sign>\$)|\$\{(?P<braced>\w+)(?::(?P<kind>[-+])(?P<word>[^}]*))?\}|\$(?P<plain>[A-Za-z_]\w*)"
)
VENV = "/opt/venv"
"""Where the SDK's images have their virtual environment."""
HOMES = ("/root", "/home/flyte")
"""Where the SDK's images keep code: here that is the working folder of the attempt."""


def expand(
    variables: Mapping[str, str], base: Mapping[str, str], *, venv: str, relocate: Callable[[str], str] = str
) -> dict[str, str]:
    """`variables` in their order, expanded against `base` and those before them. The image's own virtual environment
    becomes `venv`; entries of PYTHONPATH that mean the working folder are left out, since code there is found anyway
    and a folder of that name on this computer is somebody else's.
    `relocate` maps the other paths that a value spells out."""
    known = dict(base)
    result: dict[str, str] = {}
    for name, value in variables.items():
        text = ":".join(part if _is_dropped(name, part) else relocate(part) for part in value.split(":"))
        text = ":".join(_here(part, venv) for part in _REFERENCE.sub(lambda m: _value(m, known), text).split(":"))
        if name == "PYTHONPATH":
            text = ":".join(part for part in text.split(":") if part and not _is_dropped(name, part))
        if text or not value:
            result[name] = known[name] = text
    return result


def _is_dropped(name: str, path: str) -> bool:
    return name == "PYTHONPATH" and path.rstrip("/") in HOMES


def below_home(path: str) -> str | None:
    """The rest of a path in one of the image's home folders: empty, or starting with a slash."""
    return next((path.removeprefix(home) for home in HOMES if f"{path}/".startswith(f"{home}/")), None)


def _value(match: re.Match[str], known: Mapping[str, str]) -> str:
    if match["sign"]:
        return "$"
    value = known.get(match["braced"] or match["plain"], "")
    if match["kind"] == "-":
        return value or match["word"]
    if match["kind"] == "+":
        return match["word"] if value else ""
    return value


def _here(path: str, venv: str) -> str:
    return venv + path.removeprefix(VENV) if path == VENV or path.startswith(VENV + "/") else path
