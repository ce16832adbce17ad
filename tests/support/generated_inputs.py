"""A seeded program whose task takes nested dataclasses and Pydantic models, with defaults of every kind."""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import Any

_HEAD = """\
import dataclasses
import enum

import flyte
import pydantic

env = flyte.TaskEnvironment(name="generated")


class Mode(enum.Enum):
    FAST = "fast"
    EXACT = "exact"
"""
_BIG = str(2**60 + 1)
_VALUES = {
    "int": ("0", "-7", _BIG),
    "float": ("0.0", "2.0", "0.25"),
    "bool": ("True", "False"),
    "str": ("''", "'text'"),
    "str | None": ("None", "''", "'text'"),
    "int | None": ("None", "0", _BIG),
    "list[str]": ("[]", "['']", "['a', 'b']"),
    "list[str] | None": ("None", "[]", "['x']"),
    "dict[str, int]": ("{}", f"{{'k': {_BIG}}}"),
    "Mode": ("Mode.FAST", "Mode.EXACT"),
}
_BLANK: dict[str, Any] = {"bool": False, "str": "", "str | None": None, "list[str]": [], "dict[str, int]": {}}
"""What an untouched form holds for a required field."""


@dataclass
class _Class:
    name: str
    types: dict[str, str | _Class] = field(default_factory=dict)
    required: dict[str, Any] = field(default_factory=dict)
    """As JSON."""


@dataclass
class Program:
    """Each class has the field `n: int`, and all but the innermost have `inner`."""

    source: str
    required: dict[str, Any]
    """The JSON that `flyte run` needs for each input without a default."""
    paths: list[tuple[str, ...]]
    """For each input, the path to the deepest `n` whose neighbours have defaults that the task's interface tells."""


def generate(seed: int, inputs: int) -> Program:
    rng, source = random.Random(seed), [_HEAD]

    def value(type: str | _Class, *, in_schema: bool = False) -> str:
        """A schema tells neither the digits of a large integer, nor the name of an enum's member."""
        if isinstance(type, str):
            return rng.choice([each for each in _VALUES[type] if not in_schema or _BIG not in each])
        given = (f"{name}={value(each, in_schema=in_schema)}" for name, each in type.types.items() if each != "Mode")
        return f"{type.name}({', '.join(given)})"

    def define(name: str, model: bool, depth: int) -> tuple[_Class, int]:
        """Also returns how many levels of `inner` have known defaults."""
        made, lines, known = _Class(name), [], 0
        types = [each for each in _VALUES if model or each != "Mode"]  # `flyte run` cannot read a dataclass's enum.
        made.types = {"n": "int", **{f"f{index}": type for index, type in enumerate(rng.sample(types, 4))}}
        if depth:
            inner, known = define(f"{name}Inner", model, depth - 1)
            made.types["inner"] = inner
        for key, type in made.types.items():
            nested = isinstance(type, _Class)
            declared = f"    {key}: {type if isinstance(type, str) else type.name}"
            kind = rng.choice(["value", "factory", "required"][: 3 if nested or type in _BLANK else 2])
            default = value(type, in_schema=nested and kind == "value")
            if kind == "required":
                made.required[key] = _BLANK[type] if isinstance(type, str) else type.required
                lines.append(declared)
            elif kind == "factory" or (not model and default[0] in "[{"):
                factory = "pydantic.Field" if model else "dataclasses.field"
                lines.append(f"{declared} = {factory}(default_factory=lambda: {default})")
            else:
                lines.append(f"{declared} = {default}")
            if nested:
                known = {"factory": 0, "required": known + 1, "value": depth}[kind]
        dataclass = f"@dataclasses.dataclass(frozen=True, kw_only=True)\nclass {name}:"
        source.append("\n".join([f"class {name}(pydantic.BaseModel):" if model else dataclass, *lines]))
        return made, known

    parameters, required, paths = [], {}, []
    for index in range(inputs):
        name = f"v{index}"
        made, known = define(f"Type{index}", model=bool(index % 2), depth=2)
        if index % 3 == 2:
            parameters.append(f"{name}: {made.name} = {value(made)}")
            known = 2
        else:
            parameters.insert(0, f"{name}: {made.name}")
            required[name] = made.required
        paths.append((name, *["inner"] * known, "n"))
    received = ", ".join(path[0] for path in paths)
    source.append(f"@env.task\nasync def main({', '.join(parameters)}) -> str:\n    return repr([{received}])\n")
    return Program("\n\n".join(source), required, paths)
