"""Objects with placeholders. `resolve` fills them in; `helm_lines` writes them as a Helm template instead."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import reduce
from typing import Any


@dataclass(frozen=True)
class Expr:
    """One expression in both languages. `evaluate` takes Helm's root scope, with `Values` and `Release`."""

    helm: str
    evaluate: Callable[[Any], Any]

    def __and__(self, other: Any) -> Expr:
        return call("and", self, other)

    def __or__(self, other: Any) -> Expr:
        return call("or", self, other)

    def __invert__(self) -> Expr:
        return call("not", self)


@dataclass(frozen=True)
class When:
    """A list item or mapping entry that is present only if the condition holds."""

    condition: Expr
    node: Any


@dataclass(frozen=True)
class Each:
    """All items of a list, within another list."""

    items: Expr


def _merge_overwrite(first: Any, second: Any) -> Any:
    if not (isinstance(first, dict) and isinstance(second, dict)):
        return second
    return first | {key: _merge_overwrite(first.get(key), each) for key, each in second.items()}


_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "and": lambda a, b: a and b,
    "or": lambda a, b: a or b,
    "not": lambda a: not a,
    "eq": lambda a, b: a == b,
    "gt": lambda a, b: a > b,
    "int": int,
    "add": lambda a, b: a + b,
    "list": lambda *parts: list(parts),
    "ternary": lambda yes, no, condition: yes if condition else no,
    "printf": lambda pattern, *parts: pattern % parts,
    "join": str.join,
    "hasPrefix": lambda prefix, a: a.startswith(prefix),
    "hasKey": lambda a, key: key in a,
    "contains": lambda part, a: part in a,
    "dict": lambda *parts: dict(zip(parts[::2], parts[1::2], strict=True)),
    "merge": lambda first, second: second | first,
    "mergeOverwrite": _merge_overwrite,
    'kindIs "string"': lambda a: isinstance(a, str),
    "toRawJson": lambda a: json.dumps(a, sort_keys=True, separators=(",", ":"), ensure_ascii=False),
    "sha256sum": lambda a: hashlib.sha256(a.encode()).hexdigest(),
}
"""Helm's functions, as far as they are used."""

NAMESPACE = Expr(".Release.Namespace", lambda scope: scope["Release"]["Namespace"])


def value(path: str) -> Expr:
    return Expr(f".Values.{path}", lambda scope: reduce(dict.__getitem__, path.split("."), scope["Values"]))


def call(name: str, *arguments: Any) -> Expr:
    words = " ".join(each.helm if isinstance(each, Expr) else json.dumps(each) for each in arguments)
    return Expr(f"({name} {words})", lambda scope: _FUNCTIONS[name](*resolve(list(arguments), scope)))


def choose(condition: Expr, yes: Any, no: Any = "") -> Expr:
    return call("ternary", no, yes, ~condition)  # `ternary` takes only a boolean.


def text(pattern: str, *parts: Any) -> Expr:
    return call("printf", pattern, *parts)


def optional(path: str) -> When:
    return When(value(path), value(path))


class Variables:
    """Names for expressions, so that templates stay readable. A scope may preset one as `$name`."""

    def __init__(self) -> None:
        self._defined: dict[str, str] = {}

    def __call__(self, name: str, expression: Expr) -> Expr:
        self._defined[name] = expression.helm
        return Expr(f"${name}", lambda scope: scope.get(f"${name}") or expression.evaluate(scope))

    def declare(self, template: str) -> str:
        """The template, preceded by the variables that it uses."""
        for name, source in reversed(self._defined.items()):
            if re.search(rf"\${name}\b", template):
                template = f"{{{{- ${name} := {source} }}}}\n{template}"
        return template


def resolve(node: Any, scope: Any) -> Any:
    if isinstance(node, Expr):
        return node.evaluate(scope)
    if isinstance(node, dict):
        return {key: each for key, child in node.items() for each in _expand(child, scope)}
    if isinstance(node, list):
        return [each for child in node for each in _expand(child, scope)]
    return node


def _expand(node: Any, scope: Any) -> list[Any]:
    if isinstance(node, When):
        return _expand(node.node, scope) if node.condition.evaluate(scope) else []
    return list(node.items.evaluate(scope)) if isinstance(node, Each) else [resolve(node, scope)]


def helm_lines(node: Any, head: str = "---", indent: str = "") -> Iterator[str]:
    """`head` is what precedes the node in YAML. Values are written as JSON, so their text cannot become structure."""
    if isinstance(node, When):
        yield f"{indent}{{{{- if {node.condition.helm} }}}}"
        yield from helm_lines(node.node, head, indent)
        yield indent + "{{- end }}"
    elif isinstance(node, Each):
        yield from (indent + each for each in (f"{{{{- range {node.items.helm} }}}}", "- {{ toJson . }}", "{{- end }}"))
    elif isinstance(node, Expr):
        yield f"{indent}{head} {{{{ toJson {node.helm} }}}}"
    elif (isinstance(node, dict) and node) or (
        isinstance(node, list) and not all(isinstance(each, str) for each in node)
    ):
        inner = indent if head == "---" else indent + "  "
        heads = [f"{key}:" for key in node] if isinstance(node, dict) else ["-"] * len(node)
        children = list(node.values()) if isinstance(node, dict) else node
        lines = [line for child, key in zip(children, heads, strict=True) for line in helm_lines(child, key, inner)]
        yield (
            f"{indent}- {lines.pop(0).lstrip()}" if head == "-" and not isinstance(children[0], When) else indent + head
        )
        yield from lines
    else:
        yield f"{indent}{head} {json.dumps(node)}"
