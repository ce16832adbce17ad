"""Generates workflows of several modules, and edits of them.

A program is a function of its choices. An edit changes some of the choices that the program has used, so it can be
anything from another number to another way of importing or defining a function.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

LIBRARIES = ("base", "lib.core", "lib.extra", "tools")
"""Each may use those before it."""
FUNCTIONS = 3
TASKS = {"steps": ("leaf", "other", "stage"), "pipe": ("first", "second", "last", "main")}
BODY = "    {i}\n    return ({e}) % 9973\n"
"""`e` is an expression of `x`, and `i` has the imports that it needs inside the function."""

# Each defines the function `f`. `n` and `m` are numbers, and `maybe` turns a line on or off.
ORDINARY = {
    "function": "def {f}(x):\n" + BODY,
    "constant": "{f}_RATE = {n}\n{f}_TWICE = {f}_RATE * 2\ndef {f}(x):\n    x += {f}_TWICE\n" + BODY,
    "rebound": "{f}_K = {n}\n{maybe}{f}_K = {f}_K + {m}\ndef {f}(x):\n    x += {f}_K\n" + BODY,
    "default": "{f}_K = {n}\ndef {f}(x, k={f}_K, *, j={m}):\n    x += k * j\n" + BODY,
    "local name": "{f}_K = {n}\ndef {f}(x):\n    {maybe}{f}_K = {m}\n    x += {f}_K\n" + BODY,
    "comprehension": "{f}_K = [{n}]\ndef {f}(x):\n    x += sum({f}_K for {f}_K in {f}_K)\n" + BODY,
    "global": "{f}_K = {n}\ndef {f}(x):\n    {f}_K = 1\n    def inner():\n        {maybe}global {f}_K\n"
    "        return {f}_K\n    x += inner()\n" + BODY,
    "class": "class {f}_Base:\n    k = {n}\n    def step(self, x):\n        return x + self.k\n"
    "class {f}_Child({f}_Base):\n    pass\n    {maybe}k = {m}\ndef {f}(x):\n    x = {f}_Child().step(x)\n" + BODY,
    "dataclass": "@dataclasses.dataclass\nclass {f}_Options:\n    k: int = {n}\n    j: int = 1\n"
    "{f}_OPTIONS = {f}_Options(j={m})\ndef {f}(x):\n    x += {f}_OPTIONS.k * {f}_OPTIONS.j\n" + BODY,
    "decorator": "def {f}_plus(function):\n    @functools.wraps(function)\n    def wrapper(x):\n"
    "        return function(x) + {n}\n    return wrapper\n{maybe}@{f}_plus\ndef {f}(x):\n" + BODY,
    "decorator factory": "def {f}_plus(k):\n    def decorate(function):\n        def wrapper(*a, **b):\n"
    "            return function(*a, **b) + k\n        return wrapper\n    return decorate\n"
    "@{f}_plus({n})\ndef {f}(x):\n" + BODY,
    "partial": "def {f}_of(k, x):\n    x += k\n" + BODY + "{f} = functools.partial({f}_of, {n})\n",
    "conditional": "{f}_FAST = {n} % 2\nif {f}_FAST:\n    {f} = lambda x: x + {m}\nelse:\n    def {f}(x):\n"
    "        return x * 3\n",
    "docstring": 'def {f}_tool():\n    """{n}"""\ndef {f}(x):\n    x += int({f}_tool.__doc__)\n' + BODY,
    "redefined": "def {f}(x):\n" + BODY + "{maybe}def {f}(x): return x + {n}\n",
}
RARE = {
    "globals": '{f}_K = {n}\ndef {f}(x):\n    return x + globals()["{f}" + "_K"]\n',
    "eval": '{f}_K = {n}\ndef {f}(x):\n    return eval("x + {f}" + "_K")\n',
    "importlib": 'def {f}(x):\n    import importlib\n    return x + importlib.import_module("optional").K\n',
    "getattr": 'def {f}(x):\n    import optional\n    return x + getattr(optional, "K")\n',
    "fallback": "try:\n    from optional import EXTRA as {f}_K\nexcept ImportError:\n    {f}_K = {n}\n"
    "def {f}(x):\n    return x + {f}_K\n",
    "late patch": "def {f}(x):\n    import patch_a, base\n    return x + base.TABLE[0]\n",
    "data": 'def {f}(x):\n    return x + int((pathlib.Path(base_file).parent / "data.txt").read_text())\n',
}
EFFECTS = (
    "base.TABLE[0] = {n}",
    "base.TABLE.append({n})",
    "ALIAS = base.TABLE\nALIAS += [{n}]",
    "@base.hook\ndef hooked(x):\n    return x + {n}",
    "class Extension(base.Plugin):\n    k = {n}",
    "TAKEN = list(zip(range({n} % 4), base.NUMBERS))",
    "UNUSED = base.bump({n})",
    "base.base_0 = lambda x: x + {n}",
    "import patch_{a}\nimport patch_{b}",
    "if {n} % 2:\n    import patch_b",
)
BASE = """
TABLE = [{n}, 2]
HOOKS = []
NUMBERS = (k * k for k in range(100_000))
base_file = __file__
def hook(function):
    HOOKS.append(function)
    return function
def bump(k):
    TABLE[1] += k
def state(x):
    table = sum(k * v for k, v in enumerate(TABLE, 1))
    return table + sum(each(x) for each in HOOKS) + sum(each.k for each in Plugin.known) + next(NUMBERS)
class Plugin:
    known = []
    def __init_subclass__(cls):
        Plugin.known.append(cls)
"""
SHARED = "from base import base_file"
ENCODINGS = (
    lambda text: text.encode(),
    lambda text: text.encode("utf-8-sig"),
    lambda text: text.replace("\n", "\r\n").encode(),
    lambda text: f"# coding: latin-1\n# café\n{text}".encode("latin-1"),
    lambda text: text.replace("\ndef ", "\n\n# A comment.\ndef ").replace(" + ", "  +  ").encode(),
)


class Program:
    def __init__(self, seed: int, changed: dict[str, int] | None = None) -> None:
        self.seed, self.changed = seed, changed or {}
        self.choices: list[str] = []
        self.numbers = {"data file": ["data"]}
        """The choices of a number, by the kind of definition that has it."""
        self._imports: list[str] = []
        sources = {name: self._library(name) for name in LIBRARIES} | {name: self._tasks(name) for name in TASKS}
        sources["lib.__init__"] = "from .core import *\n" + "".join(
            f"from .extra import extra_{self.pick(f'export.{k}', [k, k, 0])} as extra_{k}\n" for k in range(FUNCTIONS)
        )
        sources["optional"] = f"K = {self.number('optional.K')}\n" + self.pick("optional.EXTRA", ["", "EXTRA = 77\n"])
        for name in ("patch_a", "patch_b"):
            sources[name] = f"import base\nbase.TABLE[0] = base.TABLE[0] * 2 + {self.number(name)}\n"
        self.files = {
            f"{name.replace('.', '/')}.py": self.pick(f"format.{name}", ENCODINGS)(text)
            for name, text in sources.items()
        }
        self.files["data.txt"] = str(self.number("data")).encode()

    def edited(self, keys: Sequence[str]) -> Program:
        return Program(self.seed, self.changed | {key: self.changed.get(key, 0) + 1 for key in keys})

    def edited_at_random(self, rng: random.Random) -> Program:
        """Half of the edits change a number in a definition or an effect, which is the hardest to notice."""
        numbers = [key for key in self.choices if key.endswith((".n", ".maybe"))]
        return self.edited(rng.sample(rng.choice([self.choices, numbers]), rng.choice([1, 1, 2, 3])))

    def pick(self, key: str, options: Sequence):
        self.choices.append(key)
        return options[random.Random(f"{self.seed} {key} {self.changed.get(key, 0)}").randrange(len(options))]

    def number(self, key: str) -> int:
        self.choices.append(key)
        return random.Random(f"{self.seed} {key}").randrange(1, 50) + self.changed.get(key, 0)

    def _library(self, module: str) -> str:
        self._imports, parts = [], []
        for index in range(FUNCTIONS):
            name = f"{module.rpartition('.')[2]}_{index}"
            kinds = self.pick(f"{name}.rare", [RARE, *[ORDINARY] * 9])
            inside, value = self._expression(module, name, LIBRARIES[: LIBRARIES.index(module)])
            maybe = self.pick(f"{name}.maybe", ["", "# "])
            kind, template = self.pick(f"{name}.kind", list(kinds.items()))
            self.numbers.setdefault(kind, []).append(f"{name}.n")
            numbers = {"n": self.number(f"{name}.n"), "m": self.number(f"{name}.m")}
            parts.append(template.format(f=name, i=inside, e=value, maybe=maybe, **numbers))
        head = BASE.format(n=self.number("TABLE")) if module == "base" else SHARED
        return "\n".join(["import dataclasses, functools, pathlib", head, *self._imports, *parts, self._effect(module)])

    def _tasks(self, module: str) -> str:
        self._imports, parts = [], []
        calls = {"stage": "leaf(x) + leaf(x + 1)", "second": "steps.stage(x)", "main": "last(second(first(x)))"}
        for name in TASKS[module]:
            inside, value = ("pass", "steps.other(x)") if name == "main" else self._expression(module, name, LIBRARIES)
            value += self.pick(f"{name}.state", ["", " + base.state(x)"])
            settings = self.pick(f"settings.{name}", ["", "(retries=1)", "(timeout=600)"])
            body = BODY.format(i=inside, e=f"{value} + {calls.get(name, 0)}")
            parts.append(f"@env.task{settings}\ndef {name}(x: int) -> int:\n{body}")
        memory = self.number(f"settings.{module}")
        arguments = f'resources=flyte.Resources(memory="{300 + memory}Mi")' + ", depends_on=[steps.env]" * (
            module == "pipe"
        )
        head = ["import flyte, base", "import steps" * (module == "pipe"), *self._imports]
        script = f'if __name__ == "__main__":\n    print({self.number(f"settings.{module}.script")})\n'
        return "\n".join(
            [*head, f'env = flyte.TaskEnvironment("{module}", {arguments})', self._effect(module), *parts, script]
        )

    def _effect(self, module: str) -> str:
        if module == "base" or self.pick(f"{module}.has_effect", [True, False]):
            return ""
        n = self.number(f"{module}.effect.n")
        return "import base\n" + self.pick(f"{module}.effect", EFFECTS).format(n=n, a="ab"[n % 2], b="ba"[n % 2]) + "\n"

    def _expression(self, module: str, key: str, libraries: Sequence[str]) -> tuple[str, str]:
        own = f"x * {self.number(f'{key}.factor')}"
        if not libraries:
            return "pass", own
        source = self.pick(f"{key}.module", libraries)
        short = source.rpartition(".")[2]
        name = f"{short}_{self.pick(f'{key}.function', range(FUNCTIONS))}"
        styles = [
            (f"from {source} import {name}", name),
            (f"from {source} import {name} as {key}_alias", f"{key}_alias"),
            (f"import {source}", f"{source}.{name}"),
            (f"import {source} as {key}_module", f"{key}_module.{name}"),
            (f"from {source} import *", name),
        ]
        if source.startswith("lib.") and module.startswith("lib."):
            styles += [(f"from . import {short}", f"{short}.{name}"), (f"from .{short} import {name}", name)]
        elif source.startswith("lib."):
            styles += [(f"from lib import {name} as {key}_exported", f"{key}_exported"), ("import lib", f"lib.{name}")]
        statement, reference = self.pick(f"{key}.import", styles)
        if self.pick(f"{key}.inside", [False, False, True]) and "*" not in statement:
            return statement, f"{own} + {reference}(x)"
        self._imports.append(statement)
        return "pass", f"{own} + {reference}(x)"
