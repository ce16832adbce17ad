"""What one top-level statement mentions and does: the result of its scan."""

from __future__ import annotations

import ast
import enum
import re
from dataclasses import dataclass, field
from typing import NamedTuple

from wingbeat.control.recovery.edits import vocabulary as known
from wingbeat.control.recovery.edits.declarations import Meaning
from wingbeat.control.recovery.edits.syntax import Chain
from wingbeat.control.recovery.edits.vocabulary import Reach

_WORD = re.compile(r"(@?)([^\W\d]\w*(?:[.:][^\W\d]\w*)*)(\(?)")
_TYPE = re.compile(r"[\w.](?:\S|(?<=[,|]) | (?=[,|])){0,200}")
_PYTHON = re.compile(r"\bpython[\d.]* -[cm]\b")


class Use(enum.IntEnum):
    HELD = enum.auto()
    """It is stored, or names a type."""
    READ = enum.auto()
    """It is an operand."""
    SUBSCRIPTED = enum.auto()
    """It is a generic type in an annotation."""
    PASSED = enum.auto()
    CALLED = enum.auto()
    DECORATES = enum.auto()
    MAKES_DECORATOR = enum.auto()
    INHERITED = enum.auto()
    DECLARES = enum.auto()
    """It is understood: the environment of a task, or the task of a map."""
    REGISTERS = enum.auto()
    """It is a method such as `app.post`, which makes the statement part of that entry point."""


class Part(enum.IntEnum):
    """Arguments of an environment, a task or `override` that a verdict can leave out."""

    SETTINGS = enum.auto()
    IMAGE = enum.auto()
    ENVIRONMENT = enum.auto()


class Mention(NamedTuple):
    chain: Chain
    is_global: bool
    """Otherwise a function of the statement imports it."""
    use: Use
    depth: int
    """The number of functions around it. With none, it is evaluated when the statement runs."""
    locates: bool
    """Whether only its folder or name matters, if it is the path of a source file."""


@dataclass(slots=True)
class Uses:
    mentions: dict[Mention, None] = field(default_factory=dict)
    texts: set[str] = field(default_factory=set)
    """Its strings."""
    words: dict[Chain, int] = field(default_factory=dict)
    """What they may name: any value (2) as in `df.query("x > @LIMIT")`, no function (1), or only a variable (0)."""
    reaches: dict[Reach, str] = field(default_factory=dict)
    """Each with the word that causes it."""
    probes: list[str] = field(default_factory=list)
    """The modules that it looks for without importing them."""
    mentions_run: bool = False
    """Whether it uses a part of `flyte.ctx()` that differs between runs."""
    evaluates: set[str] = field(default_factory=set)
    """The functions of `TAKING_CODE` to which it passes a text that is not written out."""
    acts: bool = False
    """Whether its own syntax may change other objects when the statement runs. Its mentions may do so too."""
    acts_later: bool = False
    """The same, when what it defines is used."""

    def add_text(self, text: str, local: frozenset[str]) -> None:
        self.texts.add(text)
        is_type = bool(_TYPE.fullmatch(text))
        for at, word, call in _WORD.findall(text):
            chain = split_word(word)
            if len(chain) > 1 or word not in local:
                self.words[chain] = 2 if at or call else self.words.get(chain) or is_type
            if chain[-1] == "py" and len(chain) > 1:
                self.reaches.setdefault(Reach.SOURCE, word)
            if not known.REFLECTION.isdisjoint(chain):
                self.reaches.setdefault(Reach.EVERYTHING, word)
        if "*.py" in text:
            self.reaches.setdefault(Reach.SOURCE, "*.py")
        if "python" in text and (command := _PYTHON.search(text)):
            self.reaches.setdefault(Reach.SCRIPTS, command[0])


@dataclass(eq=False, slots=True)
class Scan:
    """It refers to no bundle, and holds for each in which the statement's names have these `meanings`."""

    code: Uses = field(default_factory=Uses)
    parts: dict[Part, Uses] = field(default_factory=dict)
    arguments: dict[Part, list[object]] = field(default_factory=dict)
    """The trees of the parts, each after the number of the call that has it."""
    omitted: dict[ast.AST, ast.AST | None] = field(default_factory=dict)
    """What is not code: the parts, the calls that have nothing else, and the docstring."""
    docstring: str = ""
    """Of a top-level function."""
    defines: dict[str, bool] = field(default_factory=dict)
    """The functions that are not the statement itself, and whether each is a trace."""
    meanings: dict[tuple[Chain, bool], Meaning] = field(default_factory=dict)


def split_word(word: str) -> Chain:
    return tuple(word.replace(":", ".").split("."))


def is_own_path(node: ast.AST | None) -> bool:
    """Whether it is `__file__` in another form, such as `Path(__file__).resolve()`."""
    match node:
        case ast.Call(func=ast.Attribute(attr="resolve" | "absolute", value=inner), args=[]):
            return is_own_path(inner)
        case ast.Call(func=ast.Name(id=word) | ast.Attribute(attr=word), args=[inner]):
            return word in ("Path", "abspath", "realpath") and is_own_path(inner)
    return isinstance(node, ast.Name) and node.id == "__file__"
