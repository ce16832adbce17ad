"""Reads NAME=VALUE files, as they are written for a shell or for dotenv. Nothing is expanded."""

from __future__ import annotations

import re
from pathlib import Path

from wingbeat.text import BLANK, read_text, refuse_lookalikes, trimmed

_ASSIGNMENT = re.compile(rf"(export{BLANK}+)?([A-Za-z_][A-Za-z0-9_]*){BLANK}*=(.*)")
_QUOTED = re.compile(rf"""(?:'(.*?)'|"((?:\\.|[^\\])*?\\?)");?(?:{BLANK}+#.*)?""")
_UNQUOTED = re.compile(rf"""(?:(?<!\w)"[^"]*"|(?!{BLANK}#).)*""")
_ANOTHER = r";?\s+(?:export\s+)?[A-Z_][A-Z0-9_]*="
_EXPANSION = re.compile(r"\$\{\w+.*\}|^\$\(.*\)$|(?:^|/)\$[A-Z_][A-Z0-9_]*(?:$|[/:])")


def read_env_file(file: Path) -> dict[str, str]:
    """Raises ValueError, whose message never contains a value, since that may be a key."""
    try:
        lines = [trimmed(line) for line in read_text(file).split("\n")]
    except (OSError, ValueError) as error:
        raise ValueError(f"{file} cannot be read: {error}") from None
    variables = {}
    for number, line in enumerate(lines, 1):
        where = f"line {number} of {file}"
        if match := _ASSIGNMENT.fullmatch(line):
            variables[match[2]] = _value(match[3], where, exported=bool(match[1]))
        elif line and not line.startswith("#"):
            raise ValueError(f"{where} is not NAME=VALUE")
    return variables


def _value(text: str, where: str, *, exported: bool) -> str:
    if (quote := trimmed(text)[:1]) in ("'", '"'):
        if (match := _QUOTED.fullmatch(trimmed(text))) is None:
            raise ValueError(f"{where} has an unclosed quote, or text after the closing quote; quote the whole value")
        value = match[1] or match[2] or ""
    else:
        quote, value = "", trimmed(_UNQUOTED.findall(text)[0])
        value = value.removesuffix(";") if exported else value
    if re.search(quote + _ANOTHER, value):
        raise ValueError(f"{where} sets several variables; write one on each line, or quote the value")
    if quote == "'":
        return value
    if _EXPANSION.search(value):
        raise ValueError(f"{where} has a $, which is not expanded; write the value itself, in single quotes")
    refuse_lookalikes(value, where)
    # Backslashes are part of a key, unless the value is evidently written with escapes.
    return re.sub(r'\\([\\"$])', r"\1", value) if quote and re.search(r'\\["$]', value) else value
