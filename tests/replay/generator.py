"""Writes a parent from a seed, as a Python module of ordinary user code, and chooses where it is disturbed.

Each call has a label, under which programs/ledger.py notes its executions and the value that the parent received.
No race depends on time: a child that must end late waits until the parent has seen an earlier result.
"""

import contextlib
import dataclasses
import itertools
import random
import re
import textwrap
from collections import Counter

KINDS = {
    # The annotation, and an expression that derives a value from a text.
    "text": ("str", "values.short({0})"),
    "number": ("int", "values.number({0})"),
    "scores": ("dict[str, float]", "values.scores({0})"),
    "moment": ("dt.datetime", "values.moment({0})"),
    "frame": ("pd.DataFrame", "values.frame({0})"),
    "array": ("np.ndarray", "values.array({0})"),
    "model": ("Model", "Model({0})"),
    "file": ("File", "{wait}File.from_local{sync}(values.local_file({0}))"),
    "folder": ("Dir", "{wait}Dir.from_local{sync}(values.local_folder({0}))"),
    "files": ("list[File]", "[{wait}File.from_local{sync}(values.local_file({0} + end)) for end in 'ab']"),
    "report": ("Report", "Report('r', {wait}File.from_local{sync}(values.local_file({0})))"),
}
NOISE = ("uuid.uuid4().hex", "str(time.time_ns())", "str(random.SystemRandom().random())", "str(dt.datetime.now())")
DISTURBANCES = ("kill", "stop", "retry", "suspension")
HEADER = '''\
"""Generated from the seed {seed}."""

import asyncio
import datetime as dt
import random
import time
import uuid
from collections.abc import AsyncIterator, Iterator

import flyte
import flyte.durable
import flyte.errors
import numpy as np
import pandas as pd
import values
from flyte.io import Dir, File
from ledger import ask, ask_sync, launched, may_fail, may_fail_sync, note, work, work_sync
from values import SMALL, Model, Report, Seen, sync_workers, workers

nested = flyte.TaskEnvironment("nested{seed}", resources=SMALL, depends_on=[workers, sync_workers])
env = flyte.TaskEnvironment("seed{seed}", resources=SMALL, depends_on=[nested]{reuse})
'''
REUSE = ', reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30, scope="run")'


@dataclasses.dataclass(frozen=True)
class Point:
    """A label at which the test can hold the run."""

    label: str
    kind: str
    """`wait` for a child or condition, `timer` for one with a timeout, `trace`, or `fail` for `may_fail`."""
    parent: str


@dataclasses.dataclass
class Program:
    seed: int
    source: str = ""
    reusable: bool = False
    constructs: Counter = dataclasses.field(default_factory=Counter)
    free: set = dataclasses.field(default_factory=set)
    """Labels whose value may differ between two runs, but not between two launches."""
    cancelled: set = dataclasses.field(default_factory=set)
    """Labels of children that may be cancelled before they start."""
    groups: list = dataclasses.field(default_factory=list)
    """For each `TaskGroup`, the labels of its two branches. A failure in one cancels the other."""
    traces: set = dataclasses.field(default_factory=set)
    failing_traces: set = dataclasses.field(default_factory=set)
    timeouts: set = dataclasses.field(default_factory=set)
    """Labels of the outcomes of timeouts that fire."""
    disturbance: str = ""
    point: Point | None = None
    victim: str = ""
    """The parent that is killed, retried or suspended."""
    release_early: bool = False
    """The held call is released before the relaunch begins."""

    @property
    def module(self):
        return f"seed{self.seed}"

    @property
    def plan(self):
        return f"{self.disturbance} of {self.victim} at {self.point.label}"


@dataclasses.dataclass(frozen=True)
class Value:
    name: str
    kind: str
    free: bool = False


def generate(seed):
    return _Writer(seed).write()


class _Writer:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.program = Program(seed)
        self.definitions = {}
        self.points = []
        self.labels = (f"s{n}" for n in itertools.count(1))
        self.noisy = self.random.random() < 0.25

    def write(self):
        program, choose = self.program, self.random.choice
        program.disturbance = DISTURBANCES[program.seed % len(DISTURBANCES)]
        program.reusable = program.disturbance != "suspension" and self.random.random() < 0.25
        self.parent("main", "env", is_async=self.random.random() < 0.7, depth=0)
        kinds = {"retry": ["fail"], "suspension": ["wait"]}.get(program.disturbance, ["wait", "trace", "timer"])
        points = [point for point in self.points if point.kind in kinds]
        # A later point has more to replay.
        program.point = points[max(self.random.randrange(len(points)) for _ in range(2))]
        program.victim = program.point.parent
        if program.disturbance == "kill":
            program.victim = choose([program.victim, "main"])
        program.release_early = choose([True, False])
        header = HEADER.format(seed=program.seed, reuse=REUSE * program.reusable)
        program.source = "\n\n".join([header, *self.definitions.values()])
        return program

    def parent(self, name, env, *, is_async, depth):
        """Returns whether its result is free."""
        free_before = len(self.program.free)
        block = _Block(self, name, is_async, depth, [])
        block.add(f'launched(f"{{folder}}/{name}")', "seen = Seen(folder)")
        steps = [block.step] * (self.random.randint(3, 6) if depth == 0 else self.random.randint(1, 2))
        if self.noisy and depth == 0:
            steps.insert(self.random.randrange(len(steps)), block.noise)
        for step in (*steps, block.condition if self.random.random() < 0.5 else block.use):
            step()
            block.may_fail()
        block.add("return seen.json()")
        self.define(f"@{env}.task(retries=1)", is_async, name, "folder: str", "str", *block.lines)
        return len(self.program.free) > free_before

    def define(self, decorator, is_async, name, parameters, returns, *body):
        signature = f"{'async ' * is_async}def {name}({parameters}) -> {returns}:"
        self.definitions[name] = f"{decorator}\n{signature}\n" + textwrap.indent("\n".join(body), "    ") + "\n"
        return name

    def child(self, is_async, name, parameters, returns, *body):
        """Its name is unique among the seeds, because they share the workers."""
        name = f"{name}{'' if is_async else '_sync'}_{self.program.seed}"
        first = "await work(at, after)" if is_async else "work_sync(at, after)"
        decorator = "@workers.task" if is_async else "@sync_workers.task"
        return self.define(decorator, is_async, name, f'at: str, {parameters}, after: str = ""', returns, first, *body)

    def trace(self, is_async, name, returns, *body):
        name, first = (name, "await work(at)") if is_async else (f"{name}_sync", "work_sync(at)")
        return self.define("@flyte.trace", is_async, name, "at: str, text: str", returns, first, *body)


def _build(kind, text, is_async):
    return KINDS[kind][1].format(text, wait="await " * is_async, sync="" if is_async else "_sync")


def _at(label):
    return f'f"{{folder}}/{label}"'


class _Block:
    """The statements of one function. Each public method without arguments adds a construct."""

    def __init__(self, writer, parent, is_async, depth, values):
        self.writer, self.random, self.program = writer, writer.random, writer.program
        self.parent, self.is_async, self.depth, self.values = parent, is_async, depth, list(values)
        self.wait, self.aio = ("await ", ".aio") if is_async else ("", "")
        self.lines, self._indent = [], ""

    def step(self):
        weights = {self.make: 3, self.use: 3, self.local: 4, self.traced: 3, self.traced_oddity: 3, self.condition: 1}
        weights |= {self.caught: 2, self.mapped: 2, self.durable: 1, self.other_run: 1, self.grouped: 1}
        if self.is_async:
            weights |= {self.gather: 2, self.as_completed: 2, self.first_completed: 2, self.timeout: 3}
            weights |= {self.arrivals: 1, self.equal_calls: 1}
        if self.depth == 0:
            weights |= {self.nested: 2} | ({self.branches: 3} if self.is_async else {})
        (construct,) = self.random.choices(list(weights), list(weights.values()))
        self.program.constructs[construct.__name__] += 1
        construct()

    # -- parts -------------------------------------------------------------------------------------------------------

    def add(self, *lines):
        self.lines += [self._indent + line for line in lines]

    @contextlib.contextmanager
    def under(self, line):
        self.add(line)
        self._indent += "    "
        yield
        self._indent = self._indent[:-4]

    def label(self, point=None):
        label = next(self.writer.labels)
        if point:
            self.writer.points.append(Point(label, point, self.parent))
        if point == "trace":
            self.program.traces.add(label)
        return label

    def receive(self, label, expression, kind=None, free=False):
        self.add(f'{label} = seen("{label}", {expression})')
        if free:
            self.program.free.add(label)
        value = Value(label, kind, free)
        if kind:
            self.values.append(value)
        return value

    def text(self):
        """An expression for a text that depends on an earlier value, and whether it is free."""
        if not self.values:
            return repr(f"text {self.random.randrange(100)}"), False
        value = self.random.choice(self.values[-3:])
        return (value.name if value.kind == "text" else f"values.describe({value.name})"), value.free

    def call(self, name, parameters, returns, body, label, argument):
        """Of a synchronous child, which reads and writes files as most code does."""
        child = self.writer.child(False, name, parameters, returns, body)
        return f"{self.wait}{child}{self.aio}({_at(label)}, {argument})"

    def echo(self, label, text, after=""):
        """A call that is not awaited yet."""
        child = self.writer.child(self.is_async, "echo", "text: str", "str", _ECHO)
        return f"{child}({_at(label)}, {text}{f', after={after!r}' if after else ''})"

    def may_fail(self):
        label = self.label("fail")
        self.add(f"await may_fail({_at(label)})" if self.is_async else f"may_fail_sync({_at(label)})")

    def pass_on(self, expression, free):
        """To a child, so that a change would show in its executions."""
        label = self.label("wait")
        self.receive(label, self.wait + self.echo(label, expression), "text", free)
        return label

    # -- constructs of every parent ----------------------------------------------------------------------------------

    def make(self):
        kind, label, (text, free) = self.random.choice(list(KINDS)), self.label("wait"), self.text()
        call = self.call(
            f"make_{kind}", "text: str", KINDS[kind][0], f"return {_build(kind, 'text', False)}", label, text
        )
        # Protobuf orders a map differently in each interpreter.
        self.use(self.receive(label, call, kind, free or kind == "scores"))

    def use(self, value=None):
        if not self.values:
            return self.local()
        value, label = value or self.random.choice(self.values), self.label("wait")
        self.program.constructs[f"input {value.kind}"] += 1
        body = "return values.short(values.content(value))"
        call = self.call(f"use_{value.kind}", f"value: {KINDS[value.kind][0]}", "str", body, label, value.name)
        return self.receive(label, call, "text", value.free)

    def local(self):
        kind, (text, free) = self.random.choice(list(KINDS)), self.text()
        self.use(self.receive(self.label(), _build(kind, text, self.is_async), kind, free))

    def traced(self):
        kind, label, (text, free) = self.random.choice(list(KINDS)), self.label("trace"), self.text()
        body = f"return {_build(kind, 'text', self.is_async)}"
        trace = self.writer.trace(self.is_async, f"trace_{kind}", KINDS[kind][0], body)
        self.use(self.receive(label, f"{self.wait}{trace}({_at(label)}, {text})", kind, free))

    def traced_oddity(self):
        label, (text, free) = self.label("trace"), self.text()
        which = self.random.choice(["none", "random", "generator", "error"])
        returns, body = {
            "none": ("None", "pass"),
            "random": ("str", f"return {self.random.choice(NOISE)}"),
            "generator": (f"{'Async' * self.is_async}Iterator[str]", "for part in values.short(text):\n    yield part"),
            "error": ("str", "raise KeyError(values.short(text), 429)"),
        }[which]
        name = f"trace_{which}_{label}"
        call = f"{self.writer.trace(self.is_async, name, returns, body)}({_at(label)}, {text})"
        if which == "error":
            self.program.failing_traces.add(label)
            with self.under("try:"):
                self.add(self.wait + call)
            with self.under("except KeyError as error:"):
                self.receive(label, "error", free=free)
        elif which == "generator":
            self.receive(label, f"''.join([part {'async ' * self.is_async}for part in {call}])", "text", free)
        else:
            free |= which == "random"
            self.receive(label, self.wait + call, free=free)
        self.pass_on(f"values.describe({label})", free)

    def condition(self):
        label, (text, free) = self.label("wait"), self.text()
        ask = "await ask" if self.is_async else "ask_sync"
        self.receive(label, f'{ask}({_at(label)}, "Ship " + values.short({text}))', "text", free)

    def caught(self):
        label, (text, free) = self.label("wait"), self.text()
        with self.under("try:"):
            self.add(self.call("fail", "text: str", "str", "raise ValueError(values.short(text))", label, text))
        with self.under("except flyte.errors.RuntimeUserError as error:"):
            self.receive(label, 'f"{error.code}: {error}"', "text", free)
        self.pass_on(label, free)

    def mapped(self):
        labels, (text, free) = [self.label("wait") for _ in range(self.random.randint(2, 4))], self.text()
        child = self.writer.child(self.is_async, "echo", "text: str", "str", _ECHO)
        limit = self.random.choice(["", ", concurrency=2"])
        call = f"flyte.map{self.aio}({child}, [{', '.join(map(_at, labels))}], [{text}] * {len(labels)}{limit})"
        self.receive(self.label(), f"' '.join([each {'async ' * self.is_async}for each in {call}])", "text", free)

    def durable(self):
        which = self.random.choice(["now", "time", "sleep"])
        if which == "sleep":
            return self.add(f"{self.wait}flyte.durable.sleep{self.aio}(0.3)")
        value = self.receive(self.label(), f"{self.wait}flyte.durable.{which}{self.aio}()", free=True)
        return self.pass_on(f"str({value.name})", True)

    def other_run(self):
        label, (text, free) = self.label("wait"), self.text()
        child = self.writer.child(True, "echo", "text: str", "str", _ECHO)
        self.add(f"run_{label} = {self.wait}flyte.run{self.aio}({child}, at={_at(label)}, text={text})")
        self.receive(self.label(), f"run_{label}.name", free=True)
        self.add(f"{self.wait}run_{label}.wait{self.aio}(quiet=True)")
        self.receive(label, f"({self.wait}run_{label}.outputs{self.aio}())[0]", "text", free)

    def grouped(self):
        with self.under(f'with flyte.group("group_{self.label()}"):'):
            self.use()

    def nested(self):
        label = self.label()
        name, is_async = f"nested_{label}", self.is_async and self.random.random() < 0.7
        free = self.writer.parent(name, "nested", is_async=is_async, depth=1)
        self.receive(label, f"{self.wait}{name}{'' if is_async else self.aio}(folder)", "text", free)

    def noise(self):
        """Not deterministic: a clock, a random number or the order of a set reaches a child or a prompt."""
        self.program.constructs["noise"] += 1
        which = self.random.choice(["input", "prompt", "file", "frame", *["set"] * self.is_async])
        source = self.random.choice(NOISE)
        if which == "set":
            calls = ", ".join(f"asyncio.create_task({self.echo(self.label('wait'), repr(c))})" for c in "abcd")
            self.add(f"done, _ = await asyncio.wait([{calls}])")
            source = "' '.join(task.result() for task in done)"
        label = self.label("wait")
        self.add(f"noise = {source}", f'note({_at(label)}, "noise", noise)')
        if which == "prompt":
            call = f"{'await ask' if self.is_async else 'ask_sync'}({_at(label)}, noise)"
        elif which in KINDS:
            body, argument = "return values.short(values.content(value))", _build(which, "noise", self.is_async)
            call = self.call(f"use_{which}", f"value: {KINDS[which][0]}", "str", body, label, argument)
        else:
            call = self.wait + self.echo(label, "noise")
        self.receive(label, call, "text", True)

    # -- constructs of asynchronous parents --------------------------------------------------------------------------

    def gather(self):
        text, free = self.text()
        calls = [self.echo(self.label("wait"), text) for _ in range(self.random.randint(2, 3))]
        if self.random.random() < 0.5:
            fail = self.writer.child(True, "fail", "text: str", "str", "raise ValueError(values.short(text))")
            calls += [f"{fail}({_at(self.label('wait'))}, {text})", "return_exceptions=True"]
        self.receive(self.label(), f"values.describe(await asyncio.gather({', '.join(calls)}))", "text", free)

    def as_completed(self):
        """The children end in a shuffled order, each after the parent has seen the one before."""
        labels, (text, free) = [self.label("wait") for _ in range(self.random.randint(2, 4))], self.text()
        order = self.random.sample(labels, len(labels))
        before = dict(zip(order, ["", *order], strict=False))
        self.program.free |= {*labels} if free else set()
        calls = ", ".join(self.echo(label, text, before[label]) for label in labels)
        self.add("order = []")
        with self.under(f"for each in asyncio.as_completed([{calls}]):"):
            self.add("result = await each", "order.append(seen(result.split()[0], result))")
        self.pass_on(self.receive(self.label(), "' '.join(order)", "text", free).name, free)

    def arrivals(self):
        """A true race, whose outcome every launch must see alike."""
        text, _ = self.text()
        calls = ", ".join(self.echo(self.label("wait"), text) for _ in range(self.random.randint(3, 5)))
        expression = f"' '.join([await each for each in asyncio.as_completed([{calls}])])"
        self.pass_on(self.receive(self.label(), expression, "text", True).name, True)

    def equal_calls(self):
        label = self.label("trace")
        new_id = self.writer.trace(True, "new_id", "str", "return uuid.uuid4().hex")
        with self.under(f"async def one_{label}(user):"):
            self.add(f'return user + await {new_id}({_at(label)}, "")')
        expression = f"sorted([await each for each in asyncio.as_completed([one_{label}(user) for user in 'abcd'])])"
        self.pass_on(self.receive(self.label(), f"' '.join({expression})", "text", True).name, True)

    def first_completed(self):
        cancels, (text, free) = self.random.random() < 0.5, self.text()
        winner, loser, verdict = self.label("wait"), self.label(None if cancels else "wait"), self.label()
        calls = [self.echo(winner, text), self.echo(loser, text, "never" if cancels else verdict)]
        racers = ", ".join(f"asyncio.create_task({call})" for call in self.random.sample(calls, 2))
        self.add(f"done, pending = await asyncio.wait([{racers}], return_when=asyncio.FIRST_COMPLETED)")
        self.receive(verdict, "' '.join(sorted(task.result() for task in done))", "text", free)
        if cancels:
            self.program.cancelled.add(loser)
            self.add("for task in pending:", "    task.cancel()")
        self.receive(self.label(), "await asyncio.gather(*pending, return_exceptions=True)", free=free)

    def timeout(self):
        which, (text, free) = self.random.choice(["met", "wait", "wait_for", "timeout"]), self.text()
        if which == "met":
            label = self.label("timer")
            return self.receive(label, f"await asyncio.wait_for({self.echo(label, text)}, 3600)", "text", free)
        label, verdict = self.label("wait" if which == "wait" else None), self.label()
        self.program.timeouts.add(verdict)
        if which == "wait":
            self.add(f"slow = asyncio.create_task({self.echo(label, text, verdict)})")
            self.add("done, _ = await asyncio.wait([slow], timeout=0.5)")
            self.receive(verdict, "'on time' if done else 'late'", "text")
            self.receive(label, "await slow", "text", free)
            return self.pass_on(verdict, False)
        self.program.cancelled.add(label)
        with self.under("try:"):
            if which == "wait_for":
                self.add(f"outcome = await asyncio.wait_for({self.echo(label, text, 'never')}, 0.5)")
            else:
                self.add("async with asyncio.timeout(0.5):", f"    outcome = await {self.echo(label, text, 'never')}")
        self.add("except TimeoutError:", "    outcome = 'timed out'")
        return self.pass_on(self.receive(verdict, "outcome", "text").name, False)

    def branches(self):
        """Coroutines with several steps each, side by side."""
        names, free, labels = [], False, []
        for _ in range(2):
            names.append(f"branch_{self.label()}")
            block = _Block(self.writer, self.parent, True, self.depth + 1, self.values)
            for _ in range(self.random.randint(1, 2)):
                block.step()
            block.may_fail()
            labels.append(set(re.findall(r"\{folder\}/(s\d+)", "\n".join(block.lines))))
            text, is_free = block.text()
            free |= is_free
            with self.under(f"async def {names[-1]}():"):
                self.add(*block.lines, f"return {text}")
        if self.random.random() < 0.5:
            expression = f"await asyncio.gather({', '.join(f'{name}()' for name in names)})"
        else:
            self.program.groups.append(labels)
            with self.under("async with asyncio.TaskGroup() as group:"):
                self.add(f"tasks = [{', '.join(f'group.create_task({name}())' for name in names)}]")
            expression = "[task.result() for task in tasks]"
        self.receive(self.label(), f"' '.join({expression})", "text", free)


_ECHO = "return f\"{at.rpartition('/')[2]} {values.short(text)}\""
