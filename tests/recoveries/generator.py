"""Seeded programs made of patterns, and the changes between their runs."""

import random
from string import Template
from textwrap import indent

from .patterns import PATTERNS

HEAD = """
OUTSIDE = $outside
env = flyte.TaskEnvironment("pipe", resources=flyte.Resources(cpu="100m"), env_vars=$variables)

@env.task
async def report(values: list[int]) -> list[int]:
    return $result
"""
LIBRARY = """import flyte

env = flyte.TaskEnvironment("$name")

@env.task
async def rate(x: int) -> int:
    return x + $k
"""


class Program:
    """Each step either gets the previous one's result or begins anew. It is in the root, or in a task of its own."""

    def __init__(self, seed):
        self.seed, self._rng = seed, random.Random(seed)
        rng = self._rng
        self.steps = rng.sample(sorted(PATTERNS), rng.randint(2, 4))
        self._nested = [rng.random() < 0.3 for _ in self.steps]
        self._starts = [rng.choice(("x", "x", "7", "scale")) for _ in self.steps]
        self._constants = [rng.randrange(10, 100) for _ in self.steps]
        self.fails = rng.random() < 0.7
        self.recoveries = rng.choice((1, 1, 1, 2))
        self.scale = self.deployment = self.secret = self.unbundled = 1
        self.names = {"deployed": f"library{seed}.rate", "secret": f"database{seed}", "package": f"shop{seed}"}

    def uses(self, change):
        return any(change in PATTERNS[step].changes for step in self.steps)

    def change(self):
        """Fixes the last step, and makes one more change. Returns its kind, and the step that it is for."""
        possible = [(kind, n) for n, step in enumerate(self.steps) for kind in PATTERNS[step].changes]
        kind, n = self._rng.choice([*possible, ("input", 0)])
        self.fails = False
        self._constants[n] += 100 * (kind == "edit")
        self.scale += kind == "input"
        self.deployment += kind == "deployment"
        self.secret += kind == "secret"
        self.unbundled += kind == "unbundled file"
        return kind, self.steps[n]

    def library(self):
        return Template(LIBRARY).substitute(name=f"library{self.seed}", k=1000 * self.deployment)

    def source(self, project, outside):
        imports, definitions, body = {"asyncio", "flyte", "pathlib"}, [], ["x, values = scale, []"]
        for n, step in enumerate(self.steps):
            pattern, names = PATTERNS[step], self.names | {"n": n, "k": self._constants[n]}
            imports |= {*pattern.imports}
            imports |= {each for each in ("flyte.io", "flyte.remote") if each in pattern.definitions + pattern.body}
            definitions.append(Template(pattern.definitions).substitute(names))
            own = Template(pattern.body).substitute(names)
            if self._nested[n]:
                definitions.append(_task(f"stage{n}(x: int, scale: int) -> int", [own, "return x"]))
                own = f"x = await stage{n}(x, scale)"
            body += [f"x = {self._starts[n]}", own, "values.append(x)"]
        # An editable install puts the project's folder on the path in the same way.
        variables = {"PYTHONPATH": str(project)} if self.uses("unbundled file") else None
        result = "values[99]" if self.fails else "values"
        head = Template(HEAD).substitute(outside=repr(str(outside)), variables=variables, result=result)
        main = _task("main(scale: int) -> list[int]", [*body, "return await report(values)"])
        return "".join([*(f"import {name}\n" for name in sorted(imports)), head, *definitions, main])


def _task(signature, body):
    lines = indent("\n".join(body), "    ")
    return f"\n@env.task\nasync def {signature}:\n{lines}\n"
