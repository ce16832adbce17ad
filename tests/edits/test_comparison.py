"""What the comparison of two bundles says about ordinary code, and about code that it cannot attribute."""

import textwrap

import pytest

from wingbeat.control.recovery.edits.comparison import LINK, Bundle, compare

PIPE = '''
"""Run with: flyte run pipe.py main"""
from __future__ import annotations

import asyncio
import enum
import logging
import os
import re
from dataclasses import dataclass, field
from pathlib import Path

import flyte
import pandas as pd
from pydantic import BaseModel

from helpers import scale, timed, title

logging.basicConfig(level=logging.INFO, filename="run.log")
log = logging.getLogger(__name__)
HERE = Path(__file__).resolve().parent
WIDTH = int(os.environ.get("WIDTH", "40"))
WORD = re.compile("[a-z]+")
CPUS = 1
image = flyte.Image.from_debian_base().with_pip_packages("pandas").with_requirements(HERE / "requirements.txt")
env = flyte.TaskEnvironment("pipe", image=image, resources=flyte.Resources(cpu=CPUS), env_vars={"MODE": "a"})
big = env.clone_with("big", resources=flyte.Resources(memory="1Gi"))


@dataclass
class Options:
    limit: int = 10
    columns: list[str] = field(default_factory=list)


class Style(enum.Enum):
    PLAIN = "plain"


class Page(BaseModel):
    style: Style = Style.PLAIN


@big.task(retries=1)
async def load(options: Options) -> pd.DataFrame:
    """Loads the rows for the report."""
    report = pd.DataFrame({"x": range(options.limit)})
    log.info("Page done, report follows")
    return report


@env.task
async def leaf(i: int) -> int:
    return scale(i)


@env.task
async def stage() -> int:
    return sum(await asyncio.gather(*(leaf.override(retries=2)(i) for i in range(3))))


@env.task
@timed
async def report(frame: pd.DataFrame, page: Page) -> str:
    return title(WORD.sub("", str(frame)))[:WIDTH]


@env.task
async def main() -> str:
    await stage()
    return await report(await load(Options()), Page())


if __name__ == "__main__":
    flyte.init_from_config()
    print(flyte.run(main).url)
'''
HELPERS = '''
import functools
RATE = 2
def scale(i):
    """Scales."""
    return i * RATE
def title(text):
    return text.title()
def timed(function):
    @functools.wraps(function)
    async def wrapper(*args, **kwargs):
        print("start")
        return await function(*args, **kwargs)
    return wrapper
'''
FILES = {"pipe.py": PIPE, "helpers.py": HELPERS}
TASKS = ("load", "leaf", "stage", "report")


def bundle(files):
    data = {path: text for path, text in files.items() if not path.endswith(".py")}
    return Bundle({path: text.encode() for path, text in files.items() if path not in data}, data, data)


def edits(files, old, new):
    assert any(old in text for text in files.values()), old
    before = {path: textwrap.dedent(text) for path, text in files.items()}
    return compare(bundle(before), bundle({path: text.replace(old, new) for path, text in before.items()}))


def reasons(files, old, new, tasks=TASKS):
    found = edits(files, old, new)
    return {name: reason for name in tasks if (reason := found.of("pipe", name).code)}


@pytest.mark.parametrize(
    ("old", "new", "tasks", "reason"),
    [
        ("[:WIDTH]", "[:WIDTH] + '!'", "report", "`report` changed"),
        ("text.title()", "text.upper()", "report", "`title` changed"),
        ('"40"', '"80"', "report", "`WIDTH` changed"),
        ("[a-z]+", "[A-Z]+", "report", "`WORD` changed"),
        ('"plain"', '"bold"', "report", "`Style` changed"),
        ('"start"', '"go"', "report", "`timed` changed"),
        ("RATE = 2", "RATE = 3", "leaf stage", "`RATE` changed"),
        ("i * RATE", "i**RATE", "leaf stage", "`scale` changed"),
        ("return sum(", "return 1 + sum(", "stage", "`stage` changed"),
        ("limit: int = 10", "limit: int = 5", "load", "`Options` changed"),
        ('"MODE": "a"', '"MODE": "b"', "load leaf stage report", "`env` changed"),
        ("logging.INFO", "logging.DEBUG", "load leaf stage report", "the top-level code of pipe.py changed"),
    ],
)
def test_an_edit_affects_the_tasks_that_can_reach_it_and_is_named(old, new, tasks, reason):
    found = reasons(FILES, old, new)
    assert list(found) == tasks.split()
    assert {each.partition(",")[0] for each in found.values()} == {reason}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("RATE = 2", "RATE = (\n    2  # A comment.\n)"),
        ("\n", "\r\n"),
        ('\n"""Run with', '\ufeff"""Start with'),
        ("Loads the rows", "Reads the rows"),
        ("Scales.", "Multiplies."),
        ("CPUS = 1", "CPUS = 2"),
        ('"1Gi"', '"8Gi"'),
        ("@big.task(retries=1)", "@big.task"),
        ("@env.task\nasync def leaf", "@env.task(timeout=60)\nasync def leaf"),
        (".override(retries=2)", ""),
        (".override(retries=2)", '.override(resources=flyte.Resources(gpu="T4:1"))'),
        ("flyte.init_from_config()", "flyte.init()"),
        ("import os\nimport re\n", "import re\nimport json\nimport os\nimport numpy as np\n"),
        ("def title(", "LIMITS = {'a': [1, 2 * RATE]}\ndef unused(): ...\ndef title("),
    ],
)
def test_comments_formatting_settings_and_unused_code_change_nothing(old, new):
    assert reasons(FILES, old, new) == {}


def small(body, top="", **more):
    pipe = f"import flyte, helpers\nenv = flyte.TaskEnvironment('p')\n{top}\n@env.task\ndef first():\n    {body}\n"
    last = "@env.task\ndef last():\n    return helpers.scale(1000)\n"
    return {"pipe.py": pipe + last, "helpers.py": HELPERS} | {f"{name}.py": text for name, text in more.items()}


@pytest.mark.parametrize(
    ("body", "top", "cause"),
    [
        ("return globals()['x']", "", "uses `globals`"),
        ("return eval('1')", "", "uses `eval`"),
        ("return load('x')", "from importlib import import_module as load", "uses `importlib.import_module`"),
        ("return import_module('x')", "from importlib import *", "uses `importlib."),
        ("return sys.modules", "import sys", "uses `sys.modules`"),
        ("return getattr(sys, 'a')", "import sys", "uses `sys`"),
        ("return 1", "import sys\nsys.path.append('/elsewhere')", "uses `sys.path.append`"),
        ("return helpers.title.__globals__", "", "uses `__globals__`"),
        ("return env.tasks", "", "uses `env.tasks`"),
        ("return open(__file__).read()", "", "uses `__file__`"),
        ("return open('helpers.py').read()", "", "uses `helpers.py`"),
        ("return subprocess.run('tool')", "import subprocess", "uses `subprocess.run`"),
        ("return joblib.load('model')", "import joblib", "uses `joblib.load`"),
        ("return np.load('a', allow_pickle=True)", "import numpy as np", "uses `numpy.load`"),
        ("return getattr(helpers, 'x')", "", "`RATE` changed"),
        ("return resolve('helpers:scale')", "from library import resolve", "`RATE` changed"),
        ("return frame.query('x > @RATE')", "from helpers import RATE", "`RATE` changed"),
        ("return 1", "from library import register\nregister(helpers.scale)", "effects at import"),
        ("return 1", "import library\nclass Model(library.Model):\n    k = helpers.RATE", "effects at import"),
        ("return 1", "import library\n@library.route\ndef page():\n    return helpers.RATE", "effects at import"),
        ("return 1", "import os\nos.environ['RATE'] = str(helpers.RATE)", "effects at import"),
        ("return 1", "import random\nSEEDED = random.seed(helpers.RATE)", "effects at import"),
    ],
)
def test_what_cannot_be_attributed_runs_again(body, top, cause):
    assert reasons(small("return 1"), "RATE = 2", "RATE = 3", ["first"]) == {}
    assert cause in reasons(small(body, top), "RATE = 2", "RATE = 3", ["first"])["first"]


@pytest.mark.parametrize(
    ("body", "top"),
    [
        ("return getattr(object(), 'x')", ""),
        ("return subprocess.run('tool')", "import subprocess"),
        ("return joblib.load('model')", "import joblib"),
        ("return 1", "import os, sys\nsys.path.insert(0, os.path.dirname(__file__))"),
    ],
)
def test_those_still_survive_an_edit_of_another_task(body, top):
    assert reasons(small(body, top), "1000", "1001", ["first", "last"]) == {"last": "`last` changed"}


def test_a_file_that_does_not_parse_affects_those_that_import_it():
    assert "cannot parse pipe.py" in reasons(small("def broken(:"), "1000", "1001", ["first"])["first"]
    files = small("import newer", newer="def broken(:")
    assert reasons(files, "1000", "1001", ["first"]) == {"first": "pipe.py changed, and newer.py cannot be parsed"}
    assert reasons(small("return 1", newer="def broken(:"), "1000", "1001", ["first"]) == {}


def test_a_file_that_no_task_imports_counts_as_data_but_a_script_that_starts_the_run_does_not():
    loads = ("return library.load()", "import library")
    assert "config.py changed" in reasons(small(*loads, config="K = 111"), "111", "222", ["first"])["first"]
    assert reasons(small("return 1", sitecustomize="K = 111"), "111", "222", ["first"])
    assert reasons(small(*loads, launch="import pipe\nprint(111)"), "111", "222", ["first"]) == {}
    sources = {path: text.encode() for path, text in small("return 1").items()}
    link = {"other.py": f"{LINK} helpers.py"}
    assert (
        "is a link"
        in compare(Bundle(sources, link), Bundle(sources | {"helpers.py": b""}, link)).of("pipe", "first").code
    )


def test_an_import_that_is_there_for_its_effect_counts():
    assert reasons(small("return 1", "# here"), "# here", "import hdf5plugin", ["first"])


def test_modules_are_found_below_any_folder():
    files = {f"src/app/{path}": text for path, text in FILES.items()}
    found = edits(files, "RATE = 2", "RATE = 3")
    assert [name for name in TASKS if found.of("src.app.pipe", name).code] == ["leaf", "stage"]
    assert "not a decorated function" in found.of("src.app.pipe", "unknown").code


def test_a_package_may_export_everything_of_its_modules_by_their_full_names():
    package = {f"kit/m{n}": f"K{n} = 70{n}" for n in range(8)}
    package["kit/__init__"] = "".join(f"from kit.m{n} import *\n" for n in range(8))
    files = small("return kit.K1", "import kit", **package)
    assert reasons(files, "701", "0", ["first", "last"]) == {"first": "`K1` changed"}


def test_a_pickle_can_name_any_function_but_not_a_task_that_is_only_called():
    assert edits(FILES, "text.title()", "text").of("pipe", "load").pickles == "`title` changed"
    assert edits(FILES, "[:WIDTH]", "").of("pipe", "load").pickles == ""
    assert edits(small("return 1", "import pipe\nALL = [pipe]"), "1000", "1").of("pipe", "first").pickles


TRACED = """
    import flyte
    env = flyte.TaskEnvironment("p")
    STATE = {}
    @flyte.trace
    async def early():
        return STATE.get("k", 1)
    @flyte.trace
    async def late():
        return 2
    @env.task
    async def main():
        @flyte.trace
        async def nested():
            return result
        result = await late()
        return await early() + await nested() + 3
"""


def test_a_trace_is_unchanged_if_its_function_and_its_tasks_own_code_are():
    def traces(source, old, new):
        verdict = edits({"pipe.py": source}, old, new).of("pipe", "main")
        return [name for name in ("early", "late", "nested") if verdict.of_trace(name)]

    assert traces(TRACED, "return 2", "return 20") == ["late"]
    assert traces(TRACED, "+ 3", "+ 30") == ["early", "late", "nested"]
    assert traces(TRACED.replace("return result", "return await late()"), "return 2", "return 20") == ["late", "nested"]
    assert traces(TRACED.replace("await late()", "late"), "return 2", "return 20") == ["early", "late", "nested"]
