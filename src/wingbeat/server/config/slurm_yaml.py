"""Finds what YAML does to a pasted batch script: without `|`, it drops `#SBATCH` lines and joins the others."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

import yaml  # type: ignore[import-untyped]

from wingbeat.server.config.slurm import TABLES, TEXTS
from wingbeat.text import BLANK

_DIRECTIVE = re.compile(rf"^([^#\n]*)#SBATCH{BLANK}*[-\u2010-\u2015]", re.MULTILINE)
_COMMENT = re.compile(r"""(?:'[^']*'|"[^"]*"|[^'"])*?(?<!\S)#""")
_OPEN_END = re.compile(r"(?:[;&|({]|(?<!\S)(?:then|do|else))$")
_CONTINUATION = re.compile(r"[-;&|<>]")
_COMMAND = re.compile(
    r"#|(?:export|module|ml|source|\.|eval|unset|set|ulimit|umask|cd|mkdir|echo|if|for)\s"
    r"|(?:conda|mamba|micromamba|spack)\s+(?:activate|deactivate|load|env)\b"
)


class MisreadLines(yaml.YAMLError):  # type: ignore[misc]
    """The file is valid YAML, but would lose options or commands. The message names the line and the remedy."""


def preserve_lines(text: str, root: Any, warn: Callable[[str], object]) -> None:
    """Undoes the folding of options in the nodes below `root`. Raises MisreadLines where lines would be lost, and
    warns where that may be intended."""
    scalars = [(str(key.value), *each) for key, value in root.value for each in _scalars(key, value)]
    _check_comments(text, scalars, warn)
    for setting, key, node in scalars:
        if setting not in (*TEXTS, *TABLES) or node.style == "|":
            continue
        source = text[node.start_mark.index : node.end_mark.index]
        lines = source.split("\n")
        lines[0] = "" if node.style == ">" else lines[0].removeprefix(node.style or "")
        if setting != "slurm_setup" and node.style == ">" and any(map(_COMMENT.match, lines)):
            node.value = "\n".join(lines)
            continue
        for number, (above, line) in enumerate(pairwise(map(str.strip, lines)), node.start_mark.line + 2):
            if not (above and line) or not _is_folded(above, line, node):
                continue
            message = f"YAML joins line {number} to the line above it; to keep them apart, {_remedy(key)}"
            if setting != "slurm_setup":
                if _COMMENT.match(above) and line.startswith(("-", "#")):
                    raise MisreadLines(message)
            elif _COMMENT.match(above) or above.endswith("\\"):
                raise MisreadLines(message)
            elif not _continues(above, line):
                if _COMMAND.match(line):
                    raise MisreadLines(message)
                warn(message)


def _is_folded(above: str, line: str, node: Any) -> bool:
    if node.style == ">":  # It keeps the breaks around lines that are indented further.
        return bool(re.search(f"{re.escape(above)}[ \t]+{re.escape(line)}", node.value))
    return line != node.style and not (node.style == '"' and above.endswith(("\\", "\\n")))


def _continues(above: str, line: str) -> bool:
    more_exports = above.startswith("export ") and re.match(r"\w+=", line)
    return bool(_OPEN_END.search(above) or _CONTINUATION.match(line) or more_exports)


def _scalars(key: Any, node: Any, depth: int = 3) -> Iterator[tuple[Any, Any]]:
    """Each with the nearest key. `depth` ends the recursion of an alias that contains itself."""
    if isinstance(node, yaml.ScalarNode):
        yield key, node
    elif depth:
        for each in node.value:
            inner, value = each if isinstance(node, yaml.MappingNode) else (key, each)
            yield from _scalars(inner, value, depth - 1)


def _check_comments(text: str, scalars: list[tuple[str, Any, Any]], warn: Callable[[str], object]) -> None:
    for match in _DIRECTIVE.finditer(text):
        at = match.end(1)
        line = text.count("\n", 0, at)
        if any(_contains(node, at, line) for _, _, node in scalars):
            continue
        problem = f"YAML takes the #SBATCH in line {line + 1} for a comment"
        if earlier := [each for each in scalars if each[1].start_mark.index < at]:
            setting, key, node = max(reversed(earlier), key=lambda each: each[1].start_mark.index)
            below_key = not match[1].strip(" -") and len(match[1]) > key.start_mark.column
            if setting in (*TEXTS, *TABLES) and (below_key or node.style in ("|", ">") or not node.value.strip()):
                remedy = "move it to slurm_options" if setting == "slurm_setup" else _remedy(key)
                raise MisreadLines(f"{problem}; {remedy}, or disable it with ##SBATCH")
        warn(f"{problem}; indent it below `slurm_options: |` or a queue's `NAME: |`, or disable it with ##SBATCH")


def _contains(node: Any, index: int, line: int) -> bool:
    beside_indicator = node.style in ("|", ">") and line == node.start_mark.line
    return node.start_mark.index <= index < node.end_mark.index and not beside_indicator


def _remedy(key: Any) -> str:
    return f"write `{key.value}: |` with the lines indented below it"
