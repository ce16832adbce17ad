"""Seeded programs made of patterns, and the changes between their runs."""

import random
from collections import defaultdict
from dataclasses import dataclass
from string import Template
from textwrap import indent

from .patterns import OBSERVED_PATTERNS
from .patterns import PATTERNS as PLAIN_PATTERNS

PATTERNS = PLAIN_PATTERNS | OBSERVED_PATTERNS
HEAD = """
OUTSIDE = $outside
env = flyte.TaskEnvironment("pipe$seed", resources=flyte.Resources(cpu="100m"), env_vars=$variables)

@env.task
async def report(values: list[int]) -> list[int]:
    return $result
"""
HOLD = 'while pathlib.Path(OUTSIDE, "hold").exists():\n    await asyncio.sleep(0.05)'
"""Keeps the run from ending before the server is killed."""
DOMAINS = ("development", "production")
LIBRARY = """import flyte

env = flyte.TaskEnvironment("$name")

@env.task
async def rate(x: int) -> int:
    return x + $k
"""


@dataclass(frozen=True)
class Change:
    kind: str
    step: str
    recovers: bool
    """Otherwise the next run is a new one, which has only the cache."""
    kill_after: int
    """The number of calls after which the server is killed, if any."""


class Program:
    """Each step either gets the previous one's result or begins anew. It is in the root, or in a task of its own."""

    def __init__(self, seed, *, observed=False):
        self.seed, self._rng, self.observed = seed, random.Random(seed), observed
        rng = self._rng
        self.steps = rng.sample(sorted(PLAIN_PATTERNS), rng.randint(2, 4))
        if observed:
            self.steps[2:] = rng.sample(sorted(OBSERVED_PATTERNS), 2)
            rng.shuffle(self.steps)
        self._edits = []
        self._nested = [rng.random() < 0.3 for _ in self.steps]
        self._starts = [rng.choice(("x", "x", "7", "scale")) for _ in self.steps]
        self._constants = [rng.randrange(10, 100) for _ in self.steps]
        self.cached = [PATTERNS[step].pure and rng.random() < 0.5 for step in self.steps]
        self.fails = rng.random() < 0.7
        self.rounds = rng.choice((2, 3) if observed else (1, 1, 1, 2))
        self.versions = defaultdict(lambda: 1)
        """For each kind of change."""
        self.names = {
            "deployed": f"library{seed}.rate",
            "secret": f"database{seed}",
            "package": f"shop{seed}",
            "installed": f"taxes{seed}",
        }

    @property
    def domain(self):
        return DOMAINS[(self.versions["domain"] - 1) % 2]

    def uses(self, change):
        return any(change in PATTERNS[step].changes for step in self.steps)

    def change(self):
        """Fixes the last step, and makes one more change."""
        rng = self._rng
        possible = [(kind, n) for n, step in enumerate(self.steps) for kind in PATTERNS[step].changes]
        # Nearly every step can be edited, so a choice among all would rarely be anything else.
        kind = rng.choice(sorted({kind for kind, _ in possible}))
        n = rng.choice([n for each, n in possible if each == kind])
        if rng.random() < 0.1:
            kind = "input"
        if self.observed and self._edits and rng.random() < 0.6:
            kind, n = "undo", self._edits.pop()
            self._constants[n] -= 100
        if kind == "edit" and self.steps[n] != "added call":  # Nothing rolls back the writes of a removed call.
            self._edits.append(n)
        self.fails = False
        self._constants[n] += 100 * (kind == "edit")
        self.versions[kind] += 1
        if kind == "domain":
            self.versions["deployment"] += 1
            self.versions["secret"] += 1
        recovers = kind != "domain" and not (self.cached[n] and rng.random() < 0.4)
        kill_after = rng.randint(1, len(self.steps)) if recovers and rng.random() < 0.2 else 0
        return Change(kind, self.steps[n], recovers, kill_after)

    def library(self):
        return Template(LIBRARY).substitute(name=f"library{self.seed}", k=1000 * self.versions["deployment"])

    def source(self, project, outside, *, caches):
        imports, definitions, body = {"asyncio", "flyte", "pathlib"}, [], ["x, values = scale, []"]
        for n, step in enumerate(self.steps):
            pattern, names = PATTERNS[step], self.names | {"n": n, "k": self._constants[n]}
            imports |= {*pattern.imports}
            imports |= {each for each in ("flyte.io", "flyte.remote") if each in pattern.definitions + pattern.body}
            defined = Template(pattern.definitions).substitute(names)
            own = Template(pattern.body).substitute(names)
            if self._nested[n]:
                defined += _task(f"stage{n}(x: int, scale: int) -> int", [own, "return x"])
                own = f"x = await stage{n}(x, scale)"
            if caches and self.cached[n]:
                defined = defined.replace(".task\n", '.task(cache="auto")\n')
            definitions.append(defined)
            body += [f"x = {self._starts[n]}", own, "values.append(x)"]
        # An editable install puts the project's folder on the path in the same way.
        variables = {"PYTHONPATH": str(project)} if self.uses("unbundled file") else None
        result = "values[99]" if self.fails else "values"
        head = Template(HEAD).substitute(seed=self.seed, outside=repr(str(outside)), variables=variables, result=result)
        main = _task("main(scale: int) -> list[int]", [*body, HOLD, "return await report(values)"])
        return "".join([*(f"import {name}\n" for name in sorted(imports)), head, *definitions, main])


def _task(signature, body):
    lines = indent("\n".join(body), "    ")
    return f"\n@env.task\nasync def {signature}:\n{lines}\n"
