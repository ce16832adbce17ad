"""Bugs that the property test has to find. Each makes the comparison overlook one way in which code matters."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from unittest import mock

from tests.edits.running import check

from wingbeat.control.edits import comparison, modules, program, uses

_differing, _through = comparison._differing, modules.Modules._through
_function = uses.Scanner._function


def _without_defaults(self, node, scope):
    with mock.patch.object(node.args, "defaults", []):
        _function(self, node, scope)


def _without_stars(self, each, *arguments):
    if each.name != "*":
        _through(self, each, *arguments)


MUTANTS = {
    "code that runs at import": (program.Program, "_is_effect", lambda self, statement: False),
    "calls at import": (program.Program, "_active", frozenset()),
    "decorators that register": (program, "_only_wraps", lambda node, depth: True),
    "base classes that register": (program.Program, "_is_plain_base", lambda self, statement: True),
    "dynamic look-ups": (program.Program, "_reaches", lambda self, statement: ()),
    "the order of imports": (comparison, "_orders", lambda *arguments: {}),
    "data files": (comparison, "_differing", lambda a, b: [e for e in _differing(a, b) if e.endswith(".py")]),
    "defaults": (uses.Scanner, "_function", _without_defaults),
    "global statements": (uses, "_declared_global", lambda body: set()),
    "docstrings": (comparison, "_digests", lambda of, closure, _: {s: of.digest(s) for s in closure.statements}),
    "star imports": (modules.Modules, "_through", _without_stars),
    "decorators": (uses.Scanner, "_decorate", lambda self, decorators, scope: None),
}
RARE = {
    "data files": "data file",
    "defaults": "default",
    "global statements": "global",
    "docstrings": "docstring",
    "decorators": "decorator",
}
"""Few random edits hit these, so the search edits only that kind of definition."""


def first_failure(mutant: str, seeds: Iterable[int], folder: Path) -> int | None:
    with mock.patch.object(*MUTANTS[mutant]):
        for seed in seeds:
            try:
                check(seed, folder, kind=RARE.get(mutant, ""))
            except AssertionError:
                return seed
    return None
