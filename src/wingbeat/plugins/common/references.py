"""The syntax of `command`, `args` and `env` in Kubernetes, where `$(NAME)` is a variable and `$$` is `$`. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping

_TOKEN = re.compile(r"\$\$|\$\([^)]*\)")
"""As the kubelet reads them. It leaves a reference that it cannot resolve as it is, with any `$$` inside."""
_REFERENCE = re.compile(r"(\$+\([-._a-zA-Z][-._a-zA-Z0-9]*\))")
_AMBIGUOUS = re.compile(r"\$(?=[$(]|[^\x00-\x7f])")
"""The kubelet reads one byte after a `$`, which corrupts a longer character: the container then cannot start."""


def escape(text: str) -> str:
    """What to write so that the container receives `text`."""
    return _AMBIGUOUS.sub("$$", text) if "$" in text else text


def escape_around_references(text: str) -> str:
    """The same, except that `$(NAME)` and `$$(NAME)` keep their meaning."""
    return "".join(part if index % 2 else escape(part) for index, part in enumerate(_REFERENCE.split(text)))


def expand(text: str, variables: Mapping[str, str]) -> str:
    """What a container with these variables receives."""
    return _TOKEN.sub(lambda token: "$" if token[0] == "$$" else variables.get(token[0][2:-1], token[0]), text)


def substitute(texts: Iterable[str], replace: Callable[[list[str]], list[str]]) -> list[str]:
    """Apply `replace` to the literal parts of `texts`. What it inserts cannot form a reference, even with the
    characters around it."""
    split = [_split(text) if "$" in text else [(text, "")] for text in texts]
    literals = iter(replace([literal for parts in split for literal, _ in parts]))
    return ["".join(_before(next(literals), reference) for _, reference in parts) for parts in split]


def _before(literal: str, reference: str) -> str:
    return escape(literal) + ("$" if reference and literal.endswith("$") else "") + reference


def _split(text: str) -> list[tuple[str, str]]:
    """Pairs of unescaped text and the reference that follows it."""
    parts, start = [], 0
    for token in _TOKEN.finditer(text):
        if _REFERENCE.fullmatch(token[0]):
            parts.append((expand(text[start : token.start()], {}), token[0]))
            start = token.end()
    return [*parts, (expand(text[start:], {}), "")]
