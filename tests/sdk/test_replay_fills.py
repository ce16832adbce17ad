"""A lazy client or a memo is told from work that a replay would lose."""

import importlib.util
import sys
import textwrap
import uuid

import pytest

from wingbeat.sdk.replay.legacy_fills import possible_fills
from wingbeat.sdk.replay.mutations import Snapshot
from wingbeat.sdk.runtime import fills

PRELUDE = """
import dataclasses, functools, sqlite3, threading, types
import httpx

def trace(function):
    return function

class Client:
    def get(self, key):
        return key

class Tally:
    def __init__(self):
        self.rows = []

    def record(self, row):
        self.rows.append(row)

@dataclasses.dataclass
class Result:
    score: int
"""
# Each defines `step`, or `make`, which returns it.
FILLS = {
    "a getter": """
        shared = None
        def client():
            global shared
            if shared is None:
                shared = Client()
            return shared
        def step(key):
            return client().get(key)
    """,
    "an early return": """
        shared = None
        def client():
            global shared
            if shared is not None:
                return shared
            shared = httpx.Client()
            shared.headers["tenant"] = "a"
            return shared
        def step(key):
            return client().headers.get(key)
    """,
    "or": """
        shared = None
        def step(key):
            global shared
            shared = shared or Client()
            return shared.get(key)
    """,
    "a lock around the test": """
        shared, lock = None, threading.Lock()
        def ensure():
            global shared
            with lock:
                if not shared:
                    shared = Client()
        def step(key):
            ensure()
            return shared.get(key)
    """,
    "a client that the task closes": """
        shared = None
        @trace
        def step(key):
            global shared
            if shared is None:
                shared = httpx.Client()
                shared.headers["tenant"] = "a"
            return shared.headers.get(key)
        def main():
            global shared
            if shared:
                shared.close()
            shared = None
    """,
    "a table": """
        TABLE = {}
        def step(key):
            if not TABLE:
                TABLE.update(a=1)
            return TABLE[key]
    """,
    "a property": """
        class Service:
            def __init__(self):
                self._shared = None
            @property
            def client(self):
                if self._shared is None:
                    self._shared = Client()
                return self._shared
        SERVICE = Service()
        def step(key):
            return SERVICE.client.get(key)
    """,
    "a class attribute": """
        class Single:
            instance = None
            @classmethod
            def one(cls):
                if cls.instance is None:
                    cls.instance = Client()
                return cls.instance
        def step(key):
            return Single.one().get(key)
    """,
    "a thread's attribute": """
        LOCAL = threading.local()
        def step(key):
            if not hasattr(LOCAL, "shared"):
                LOCAL.shared = Client()
            return LOCAL.shared.get(key)
    """,
    "an item that was None": """
        STATE = {"client": None}
        def step(key):
            if STATE["client"] is None:
                STATE["client"] = Client()
            return STATE["client"].get(key)
    """,
    "a memo with get": """
        MEMO = {"z": 1}
        def step(key):
            found = MEMO.get(key)
            if found is None:
                found = MEMO[key] = [key]
            return found
    """,
    "a memo with try": """
        MEMO = {}
        def step(key):
            try:
                return MEMO[key]
            except KeyError:
                MEMO[key] = value = key * 2
                return value
    """,
    "a captured memo beside another of its name": """
        def make():
            memo: dict[str, str] = {}
            def step(key):
                if key in memo:
                    return memo[key]
                value = key * 2
                memo[key] = value
                return value
            return step
        def other():
            memo = {}
            return len(memo)
    """,
}
LOSSES = {
    "results that the task sums": """
        ROWS = {}
        def step(key):
            if key not in ROWS:
                ROWS[key] = 1
            return ROWS[key]
        def main():
            return sum(ROWS.values())
    """,
    "results that the task looks up": """
        ROWS = {}
        @trace
        def step(key):
            if key not in ROWS:
                ROWS[key] = 1
            return ROWS[key]
        def main():
            step("a")
            return ROWS.get("a", 0)
    """,
    "results that the task returns": """
        def make():
            rows = {}
            def step(key):
                if key not in rows:
                    rows[key] = 1
                return rows[key]
            step.rows = rows
            return step
    """,
    "the caller's dict": """
        def make(rows={}):
            def step(key):
                if key not in rows:
                    rows[key] = 1
                return rows[key]
            return step
    """,
    "counts": """
        COUNTS = {}
        def step(key):
            COUNTS[key] = COUNTS.get(key, 0) + 1
            return COUNTS[key]
    """,
    "counts from zero": """
        COUNTS = {}
        def step(key):
            if key not in COUNTS:
                COUNTS[key] = 0
            COUNTS[key] += 1
            return COUNTS[key]
    """,
    "groups": """
        GROUPS = {}
        def step(key):
            GROUPS.setdefault(key, []).append(1)
            return GROUPS[key]
    """,
    "groups that begin with their first item": """
        GROUPS = {}
        def step(key):
            if key in GROUPS:
                GROUPS[key].append(1)
            else:
                GROUPS[key] = [1]
            return GROUPS[key]
    """,
    "what was sent": """
        SENT = {}
        def step(key):
            if key not in SENT:
                SENT[key] = True
    """,
    "numbers for names": """
        IDS = {}
        def step(key):
            if key not in IDS:
                IDS[key] = len(IDS)
            return IDS[key]
    """,
    "the best so far": """
        best = None
        def step(key):
            global best
            if best is None or len(key) > best.score:
                best = Result(len(key))
            return best
    """,
    "the first input": """
        first = None
        def step(key):
            global first
            if first is None:
                first = key
            return first
    """,
    "a result": """
        shared = None
        def step(key):
            global shared
            shared = Client()
            return shared.get(key)
    """,
    "a client for another trace": """
        shared = None
        @trace
        def step(key):
            global shared
            if shared is None:
                shared = Client()
        @trace
        def use(key):
            return shared.get(key)
    """,
    "a list that is made on demand": """
        kept = None
        def rows():
            global kept
            if kept is None:
                kept = []
            return kept
        def step(key):
            found = rows()
            found.append(key)
    """,
    "an object that collects": """
        tally = None
        def step(key):
            global tally
            if tally is None:
                tally = Tally()
            tally.record(key)
    """,
    "a cached object that collects": """
        @functools.cache
        def tally():
            return Tally()
        def step(key):
            tally().record(key)
    """,
    "a cached property that collects": """
        class Chat:
            @functools.cached_property
            def history(self):
                return []
        CHAT = Chat()
        def step(key):
            CHAT.history.append(key)
    """,
    "a database in memory": """
        db = None
        def step(key):
            global db
            if db is None:
                db = sqlite3.connect(":memory:")
                db.execute("CREATE TABLE t (x)")
            db.execute("INSERT INTO t VALUES (1)")
    """,
    "a bound method": """
        def make():
            add = [].append
            return lambda key: add(key)
    """,
    "a total beside a lazy client": """
        STATE = types.SimpleNamespace(shared=None, total=0)
        def step(key):
            if STATE.shared is None:
                STATE.shared = Client()
            STATE.total += len(STATE.shared.get(key))
    """,
}


@pytest.fixture
def load(tmp_path, monkeypatch):
    """The project is the test's programs, and not the test suite's own modules."""
    is_own = fills.is_own
    monkeypatch.setattr(fills, "is_own", lambda module: module.startswith("program_") and is_own(module))

    def run(source):
        name = f"program_{uuid.uuid4().hex}"
        (file := tmp_path / f"{name}.py").write_text(PRELUDE + textwrap.dedent(source))
        spec = importlib.util.spec_from_file_location(name, file)
        monkeypatch.setitem(sys.modules, name, module := importlib.util.module_from_spec(spec))
        spec.loader.exec_module(module)
        return module.make() if hasattr(module, "make") else module.step

    return run


@pytest.fixture
def changes_of(load):
    def run(source):
        step = load(source)
        snapshot = Snapshot(step, ("a",), {})
        step("a")
        return snapshot.changes()

    return run


@pytest.mark.parametrize("case", FILLS)
def test_a_value_that_is_made_whenever_it_is_missing_is_not_lost(changes_of, case):
    changes = changes_of(FILLS[case])
    assert (changes.variable, len(changes.filled)) == ("", 1)


def test_another_modules_variable_of_that_name_does_not_count(changes_of):
    assert changes_of("TABLE = {}\ndef step(key): TABLE[key] = len(TABLE)").variable == "TABLE"
    assert changes_of(FILLS["a table"]).variable == ""


def test_another_modules_function_of_that_name_does_not_count(changes_of):
    changes_of("def shared(): return []\ndef step(key): return len(shared())")
    assert changes_of(FILLS["a getter"]).variable == ""


@pytest.mark.parametrize("case", LOSSES)
def test_any_other_new_value_is_lost(changes_of, case):
    assert changes_of(LOSSES[case]).variable


# -- the notes of release 0.5 ------------------------------------------------------------------------------------------

BESIDE_A_CLIENT = """
import collections, itertools, logging, os, pathlib, random
shared, count, ROWS, NAMES = None, 0, [], {{"a": [1]}}
TALLY, NUMBERS, RANDOM, GROUPS = Tally(), itertools.count(), {{"a": random.Random(1)}}, collections.defaultdict(list)
LOG, FILE = logging.getLogger(), pathlib.Path("log")
def client():
    global shared
    if shared is None:
        shared = Client()
    return shared
def rows():
    return ROWS
def more(key):
    global count, ROWS
    {}
def step(key):
    return client().get(key), more(key)
"""
READS = ("return NAMES[key], len(ROWS), count", "LOG.info(key)", "FILE.touch()", "return os.environ.get(key)")
WRITES = (
    *("count += 1", "ROWS = []", "ROWS.append(key)", "rows().append(key)", "NAMES[key].pop()", "TALLY.record(key)"),
    *("TALLY.last = key", "setattr(TALLY, key, 1)", "return next(NUMBERS)", "return RANDOM[key].random()"),
    *("return GROUPS[key]", "os.environ[key] = key", "os.chdir(key)"),
)


@pytest.fixture
def fills_before(load):
    """What a replay makes of a note with that variable, in a process where the trace has not run."""

    def run(source, variable, made=()):
        fills = possible_fills(Snapshot(load(source), ("a",), {}), {"variable": variable}, set(made))
        return fills and [each.path for each in fills]

    return run


@pytest.fixture
def without_sqlite(monkeypatch):
    monkeypatch.setitem(globals(), "PRELUDE", PRELUDE.replace("sqlite3, ", ""))


@pytest.mark.parametrize("case", FILLS)
def test_a_fill_is_recognized_without_its_value(changes_of, fills_before, without_sqlite, case):
    (path,) = changes_of(FILLS[case]).filled
    assert fills_before(FILLS[case], path.partition(".")[0]) == [path]


@pytest.mark.parametrize("case", LOSSES)
def test_a_loss_is_recognized_without_its_value(changes_of, fills_before, without_sqlite, case):
    source = textwrap.dedent(LOSSES[case]) + "import sqlite3" * ("sqlite3" in LOSSES[case])
    assert fills_before(source, changes_of(source).variable) is None


@pytest.mark.parametrize("statement", [*READS, *WRITES])
def test_a_note_names_only_the_first_change(fills_before, without_sqlite, statement):
    assert fills_before(BESIDE_A_CLIENT.format(statement), "shared") == (["shared"] if statement in READS else None)


def test_a_second_change_of_a_lazy_value_is_no_fill(fills_before, without_sqlite):
    assert fills_before(FILLS["a getter"], "shared", made=[(id(None), "shared")]) is None
    assert fills_before(FILLS["a memo with try"], "MEMO", made=[(id(None), "MEMO")]) == ["MEMO"]
