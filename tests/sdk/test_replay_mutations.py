"""What counts as a trace's change of its arguments or variables."""

import configparser
import contextlib
import contextvars
import dataclasses
import decimal
import functools
import hashlib
import http.server
import importlib.util
import io
import itertools
import json
import logging
import os
import queue
import random
import sqlite3
import sys
import threading
import typing

import click
import httpx
import numpy as np
import pandas as pd
import pydantic
import pytest

from wingbeat.sdk.replay import mutations
from wingbeat.sdk.replay.mutations import SeededGenerators, Snapshot
from wingbeat.sdk.runtime import fills


class Chat(pydantic.BaseModel):
    messages: list[str] = []


class Agent:
    calls = 0

    def __init__(self):
        self.lock, self.itself, self.cost = threading.Lock(), self, 0

    @functools.cached_property
    def client(self):
        return object()

    def count(self):
        Agent.calls += 1


def frame():
    return pd.DataFrame({"n": [1, 2], "name": ["a", "b"]})


@pytest.mark.parametrize(
    ("make", "read", "write"),
    [
        (lambda: {"a": [1]}, str, lambda value: value["a"].append(2)),
        (Chat, Chat.model_dump, lambda chat: chat.messages.append("reply")),
        (Agent, lambda agent: agent.client, lambda agent: setattr(agent, "cost", 3)),
        (frame, lambda rows: (rows.describe(), rows["n"].sum(), rows.values), lambda rows: rows.pop("n")),
        (lambda: np.zeros((1000, 100), order="F"), np.sum, lambda array: array.put(-1, 1)),
    ],
)
def test_writing_to_an_argument_is_a_change_and_reading_it_is_not(make, read, write):
    snapshot = Snapshot(lambda number, data: None, (1, value := make()), {})
    read(value)
    assert snapshot.changes().argument == ""
    write(value)
    assert snapshot.changes().argument == "data"


AGENT, MODEL, ROWS, TOTAL = Agent(), contextvars.ContextVar("model"), list(range(100_000)), 0
LOG, SLOTS, TABLE, MISSING = logging.getLogger(__name__), threading.Semaphore(100), frame(), float("nan")


def add():
    global TOTAL
    TOTAL += 1


@functools.cache
def settings():
    return {}


def configure():
    settings()["model"] = object()


def closure():
    seen = set()
    return lambda: seen.add(object())


@pytest.mark.parametrize(
    ("trace", "name"),
    [
        (lambda: [add() for _ in range(2)], "TOTAL"),
        (lambda: ROWS.append(1), "ROWS"),
        (lambda: MODEL.set("large"), "MODEL"),
        (lambda: [AGENT.count()], "calls"),
        (lambda: os.environ.update(TENANT="b"), "environ"),
        (configure, "settings()"),
        (closure(), "seen"),
        (lambda: (LOG.debug("x"), SLOTS.acquire(), TABLE["n"].sum(), AGENT.client, MISSING, len(ROWS)), ""),
    ],
)
def test_a_changed_variable_is_named_but_the_use_of_a_library_object_is_not(trace, name, monkeypatch):
    monkeypatch.setenv("TENANT", "a")
    snapshot = Snapshot(trace, (), {})
    trace()
    assert snapshot.changes().variable == name


@pytest.mark.parametrize("in_memory", [True, False])
def test_the_rows_of_a_database_count_only_if_it_is_in_memory(tmp_path, in_memory):
    with contextlib.closing(sqlite3.connect(":memory:" if in_memory else tmp_path / "db")) as db:
        db.execute("CREATE TABLE t (x)")

        def trace():
            with db:
                db.execute("INSERT INTO t VALUES (1)")

        snapshot = Snapshot(trace, (), {})
        trace()
        assert snapshot.changes().variable == ("db" if in_memory else "")


@pytest.mark.parametrize(("seed", "change"), [(0, "the seeded generator of `numpy.random`"), (None, "")])
def test_a_draw_counts_only_if_the_generator_is_seeded(seed, change):
    np.random.seed(seed)
    snapshot = Snapshot(lambda: None, (), {})
    np.random.random()
    states = snapshot.changed_generators()
    np.random.seed(seed)
    assert SeededGenerators().change(states) == change


@pytest.mark.parametrize(
    ("make", "write"),
    [
        (lambda: random.Random(1), random.Random.random),
        (itertools.count, next),
        (lambda: iter([1, 2]), next),
        (lambda: (n for n in range(3)), next),
        (io.StringIO, lambda text: text.write("a")),
        (hashlib.sha256, lambda digest: digest.update(b"a")),
        (httpx.Client, lambda client: client.headers.update({"X-Tenant": "acme"})),
        (httpx.Client, lambda client: client.cookies.set("session", "1")),
        (httpx.Client, lambda client: setattr(client, "base_url", "http://localhost")),
        (queue.Queue, lambda items: items.put(1)),
        (configparser.ConfigParser, lambda parser: parser.add_section("a")),
        (lambda: click.Option(["--rate"], default=1), lambda option: setattr(option, "default", 2)),
    ],
)
def test_the_state_of_a_library_object_counts(make, write):
    value = make()
    snapshot = Snapshot(lambda: value, (), {})
    assert snapshot.changes().variable == ""
    write(value)
    assert snapshot.changes().variable == "value"


def test_a_request_does_not_change_its_client():
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler) as server:
        threading.Thread(target=server.handle_request).start()
        with httpx.Client(trust_env=False) as client:
            snapshot = Snapshot(lambda: client, (), {})
            assert client.get(f"http://127.0.0.1:{server.server_port}").status_code == 501
            assert snapshot.changes().variable == ""


@pytest.mark.parametrize(
    ("trace", "name"),
    [
        (lambda: contextlib.chdir("/"), "os.getcwd()"),
        (lambda: decimal.localcontext(prec=3), "decimal.getcontext()"),
        (lambda: pd.option_context("display.precision", 1), "pandas.options"),
        (lambda: np.printoptions(precision=1), "numpy.get_printoptions()"),
        (lambda: contextlib.nullcontext(sys.path.append("plugins")), "path"),
        (lambda: contextlib.nullcontext((decimal.Decimal(1) / 3, print(frame(), file=sys.stderr))), ""),
    ],
)
def test_the_settings_of_the_process_count(trace, name, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    snapshot = Snapshot(trace, (), {})
    with trace():
        assert snapshot.changes().variable == name


@pytest.mark.parametrize("maxsize", [None, 8])
@pytest.mark.parametrize("is_filled", [False, True])
def test_a_cached_object_counts_when_it_is_changed_but_not_when_it_is_read(maxsize, is_filled):
    @functools.lru_cache(maxsize)
    def memory(user):
        return []

    def read():
        counts = {}
        counts["a"] = len(memory("a"))

    def write():
        memory("b").append(1)

    for trace, name in [(read, ""), (write, "memory()")]:
        if is_filled:
            trace()
        snapshot = Snapshot(trace, (), {})
        trace()
        assert snapshot.changes().variable == name


def test_defaults_and_attributes_of_a_function_count():
    def remember(seen=[]):  # noqa: B006
        seen.append(1)

    remember.calls = []
    for trace, name in [(remember, "remember.__defaults__"), (lambda: remember.calls.append(1), "calls")]:
        snapshot = Snapshot(trace, (), {})
        trace()
        assert snapshot.changes().variable == name


@pytest.mark.parametrize("name", ["pandas", "torch"])
def test_a_snapshot_does_not_load_a_library_that_the_sdk_imports_lazily(name, tmp_path, monkeypatch):
    """That would cost every task with a trace the import, and another thread would see half of the module."""
    (file := tmp_path / "library.py").write_text(f"open({str(tmp_path / 'loaded')!r}, 'w').close()")
    spec = importlib.util.spec_from_file_location(name, file)
    spec.loader = importlib.util.LazyLoader(spec.loader)
    monkeypatch.setitem(sys.modules, name, module := importlib.util.module_from_spec(spec))
    spec.loader.exec_module(module)
    snapshot = Snapshot(lambda: None, (), {})
    assert (snapshot.changes().variable, snapshot.changed_generators()) == ("", {})
    assert not (tmp_path / "loaded").exists()


@dataclasses.dataclass
class Line:
    tags: list[str]


class Pair(typing.NamedTuple):
    tags: list[str]


class Note(pydantic.BaseModel):
    tags: list[str]
    _seen: int = 0


@pytest.mark.parametrize("kind", [Line, Pair, Note])
@pytest.mark.parametrize("container", [list, tuple, lambda rows: dict(enumerate(rows))], ids=["list", "tuple", "dict"])
def test_a_change_of_one_row_in_a_table_of_records_is_noticed(kind, container):
    table = container([kind(tags=[str(number)]) for number in range(5000)])

    def trace():
        return table[0]

    changes = [lambda: table[1500].tags.append("new")] + [lambda: setattr(table[7], "_seen", 1)] * (kind is not Pair)
    for change in changes:
        snapshot = Snapshot(trace, (), {})
        assert snapshot.changes().variable == ""
        change()
        assert snapshot.changes().variable == "table"


SCORES, WIDE, LONG = np.zeros(10_000), pd.DataFrame({"n": range(10_000), "name": "a"}), [0.5] * 100_000
SQUARES = {}


def assigns_a_cell():
    SCORES[-1] = SCORES[-1] + 1


def adds_in_place():
    scores = SCORES
    scores[5:] += 1


def calls_for_the_effect():
    SCORES.fill(SCORES[0] + 1)


def writes_an_output():
    return np.add(SCORES, 1, out=SCORES)


def increment(values):
    values[-1] += 1


def passes_it_on():
    increment(LONG)


def renames_a_row():
    WIDE.loc[9_999, "name"] += "b"


RECORDS = [{"n": number, "seen": []} for number in range(20_000)]


class Embedding:
    def __init__(self):
        self.weights = {"rows": [0.5] * 100_000}

    def nudge(self):
        self.weights["rows"][-1] += 1
        return 1


MODELS = [Embedding()]


def writes_in_a_loop():
    for number, record in enumerate(RECORDS):
        if number == 19_999:
            record["n"] += 1


def writes_through_a_part():
    record = RECORDS[-1]
    record["n"] += 1


def appends_to_a_part():
    RECORDS[-1].get("seen").append(1)


def incremented(by, values):
    values[-1] += by
    return values[-1]


def uses_the_result_of_a_helper():
    return incremented(1, LONG)


def long():
    return LONG


def writes_to_a_result():
    long()[-1] += 1


def calls_a_method_of_a_part():
    return MODELS[0].nudge()


def replaces_it():
    global SCORES
    SCORES = SCORES + (np.arange(len(SCORES)) == 1)


def lets_a_library_write():
    return np.add(SCORES, 1, SCORES)


def writes_to_a_copy():
    rows = WIDE[WIDE["n"] > 5].reset_index()
    rows["n"] = 0
    record = RECORDS[0]
    record = dict(record)
    record["n"] = -1


def writes_the_same():
    SCORES[0] = SCORES[0]
    WIDE.info(buf=io.StringIO())


def square(number):
    if number not in SQUARES:
        SQUARES[number] = number**2
    return SQUARES[number]


def validate(values):
    assert values[0]


def only_reads():
    print(SCORES[0], LONG[-1])
    logging.debug("%s rows", WIDE.shape)
    validate(LONG)
    found = []
    for record in RECORDS[:3]:
        found.append(record)
        json.dump(record, io.StringIO())
    return SCORES.sum() + WIDE["n"].max() + square(-1)


@pytest.mark.parametrize(
    ("trace", "name"),
    [
        *((each, "SCORES") for each in (assigns_a_cell, adds_in_place, calls_for_the_effect, writes_an_output)),
        (passes_it_on, "LONG"),
        (renames_a_row, "WIDE"),
        *((each, "RECORDS") for each in (writes_in_a_loop, writes_through_a_part, appends_to_a_part)),
        *((each, "LONG") for each in (uses_the_result_of_a_helper, writes_to_a_result)),
        *((each, "SCORES") for each in (replaces_it, lets_a_library_write)),
        (calls_a_method_of_a_part, "MODELS"),
        (writes_to_a_copy, ""),
        (writes_the_same, ""),
    ],
)
def test_a_write_anywhere_in_a_large_variable_is_a_change(trace, name):
    snapshot = Snapshot(trace, (), {})
    trace()
    assert snapshot.changes().variable == name


@pytest.mark.parametrize(
    ("trace", "name"),
    [(assigns_a_cell, "SCORES"), (passes_it_on, "LONG"), (writes_in_a_loop, "RECORDS"), (writes_to_a_copy, "")],
)
def test_a_write_beyond_the_compared_bytes_is_a_change(trace, name, monkeypatch):
    monkeypatch.setattr(mutations, "ASSIGNED_BYTES", 70_000)
    snapshot = Snapshot(trace, (), {})
    trace()
    assert snapshot.changes().variable == name


def test_an_argument_is_compared_whole():
    snapshot = Snapshot(lambda data: None, (data := np.zeros(2**26 + 1000, "uint8"),), {})
    assert snapshot.changes().argument == ""
    data[-1] = 1
    assert snapshot.changes().argument == "data"


@pytest.fixture
def only_this_file(monkeypatch):
    """Calls are followed by name into all modules of the project, which are otherwise all that pytest has collected."""
    caches = [each for each in vars(fills).values() if hasattr(each, "cache_clear")]
    monkeypatch.setattr(fills, "_files_that_mention", lambda name, code: [__file__])
    for cache in caches:
        cache.cache_clear()
    yield
    for cache in caches:
        cache.cache_clear()


@pytest.mark.usefixtures("only_this_file")
def test_a_large_variable_is_not_read_whole_for_a_trace_that_only_reads_it_or_fills_a_memo(monkeypatch):
    assert len([square(number) for number in range(50_000)]) * 2 > mutations.VARIABLE_BYTES
    limits, checksum = set(), mutations._Checksum
    monkeypatch.setattr(mutations, "_Checksum", lambda limit: limits.add(limit) or checksum(limit))
    Snapshot(only_reads, (), {}).changes()
    assert limits == {mutations.VARIABLE_BYTES}
