"""Everyday code and edits that leave the earlier tasks reusable."""

import pytest
from tests.edits.test_comparison import FILES, TASKS, edits, reasons

from wingbeat.control.recovery.edits.verdicts import Ignoring, decode, encode

PIPE = """\
import collections, importlib.util, logging, os, sys
from pathlib import Path
import flyte
env = flyte.TaskEnvironment("p", resources=flyte.Resources(memory="1Gi"))
@env.task
async def first():
    return {first}
{decorator}
@env.task
async def last():
    return {last}
{top}
"""


def pipe(top="", first="1", last="111", decorator=""):
    return {"pipe.py": PIPE.format(top=top, first=first, last=last, decorator=decorator)}


def affected(files, old="111", new="222"):
    return list(reasons(files, old, new, ["first", "last"]))


@pytest.mark.parametrize(
    "top",
    [
        "import flyte.io, flyte.report\nimport flyte",
        "ROOT = Path(__file__).parent\nsys.path.insert(0, str(ROOT))",
        "F = Path(__file__).resolve()\nSRC = F.parents[1] / 'src'\nif str(SRC) not in sys.path: sys.path += [str(SRC)]",
        "HERE = os.path.dirname(os.path.abspath(__file__))\nsys.path.append(os.path.join(HERE, '..'))",
        "HERE = os.path.dirname(__file__)\nsys.path.append(f'{HERE}/src')",
        "def root(): return Path(__file__).parent\nsys.path.append(str(root()))",
        "sys.path.append('.')",
        "sys.path.insert(0, os.getcwd())",
        "HAS_TORCH = importlib.util.find_spec('torch') is not None",
        "log = logging.getLogger(__file__)\nlog.setLevel(logging.INFO)",
        "class Queue:\n    def task(self): ...",
        "import click\n@click.command()\n@click.option('--n', type=click.IntRange(1))\ndef cli(n): flyte.run(last)",
        "import click\n@click.group()\ndef cli(): ...\n@cli.command('go')\n@click.pass_context\ndef go(c): last()",
        "import typer\ncli = typer.Typer()\n@cli.command()\ndef go(n: int = typer.Option(1)): flyte.run(last)",
        "from fastapi import Depends, FastAPI\nfrom flyte.app.extras import FastAPIAppEnvironment\napp = FastAPI()\n"
        "web = FastAPIAppEnvironment('web', app=app)\ndef user(): print(open('a'))\n"
        "@app.post('/')\nasync def start(who=Depends(user)): await flyte.run.aio(last)",
        "web = flyte.app.AppEnvironment('web')\n@web.server\ndef serve(): flyte.run(last)",
        "from flyte.ai.agents import Agent, tool\nagent = Agent(name='a', tools=[first, tool(last)])",
        "@env.sandbox.orchestrator\ndef both(): return last()",
        "import pydantic\nclass Report(pydantic.BaseModel):\n    n: int = 111\n"
        "    def model_post_init(self, context): self.n += 1\n"
        "    @pydantic.field_validator('n')\n    @classmethod\n    def check(cls, n): return n.bit_length()",
    ],
)
def test_everyday_top_level_code_spreads_neither_an_edit_nor_a_setting(top):
    assert affected(pipe(top)) == ["last"]
    assert affected(pipe(top), "1Gi", "2Gi") == []


@pytest.mark.parametrize("path", ["'/opt/lib'", "'../lib'", "os.environ['LIB']", "str(Path.home() / 'lib')"])
def test_a_search_path_outside_the_bundle_does(path):
    assert affected(pipe(f"LIB = {path}\nsys.path.append(LIB)")) == ["first", "last"]


@pytest.mark.parametrize("decorator", ["@tool", "@tool(requires_approval=True)"])
def test_a_tool_is_edited_alone(decorator):
    assert affected(pipe("from flyte.ai.agents import tool", decorator=decorator)) == ["last"]


@pytest.mark.parametrize(
    ("call", "first", "tasks"),
    [
        ("level=logging.WARNING, format='%(message)s'", "logging.getLogger().info('x')", []),
        ("filename='run.log'", "1", ["first", "last"]),
        ("level=setup()", "1", ["first", "last"]),
        ("level=10", "logging.getLogger().addHandler(logging.FileHandler('a'))", ["first", "last"]),
        ("level=10", "logging.getLogger().isEnabledFor(10)", ["first", "last"]),
        ("level=10", "logging.basicConfig(filename='a')", ["first", "last"]),
    ],
)
def test_logging_to_the_console_affects_no_result_unless_code_depends_on_it(call, first, tasks):
    assert affected(pipe("# here", first), "# here", f"logging.basicConfig({call})") == tasks


def test_a_fix_may_leave_an_import_unused_or_add_a_table():
    assert affected(pipe("import scipy", last="scipy.pi"), "scipy.pi", "3") == ["last"]
    assert affected(pipe("# here"), "# here", "T = collections.defaultdict(int)") == []


def test_a_data_file_affects_all_tasks():
    assert affected(pipe("", "sum(range(3))") | {"prompt.txt": "111"}) == ["first", "last"]


@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ('("pandas")', '("pandas", "numpy")', [True, False, False]),
        ("image=image, ", "", [True, False, False]),
        ('"MODE": "a"', '"MODE": "b"', [True, True, False]),
        ("env_vars=", "secrets=[flyte.Secret('key')], env_vars=", [True, True, False]),
        ("logging.INFO", "logging.DEBUG", [True, True, True]),
    ],
)
def test_a_verdict_can_leave_out_the_image_or_the_environment(old, new, counts):
    found = edits(FILES, old, new)
    assert decode(encode(found).encode()) == found
    for name in TASKS:
        assert [bool(found.of("pipe", name, each).code) for each in Ignoring] == counts


def test_but_not_for_a_task_that_reads_it():
    files = pipe("other = env.clone_with('o', env_vars={'K': '333'})", "other.env_vars")
    assert edits(files, "333", "444").of("pipe", "first", Ignoring.ENVIRONMENT).code == "`other` changed"


@pytest.mark.parametrize("new", ["111", "222"], ids=["identical", "edited"])
@pytest.mark.parametrize(
    ("top", "first", "mentions"),
    [
        ("", "flyte.ctx().run_start_time", True),
        ("", "flyte.ctx().version", True),
        ("def name():\n    return flyte.ctx().action.run_name", "name()", True),
        ("", "last()", True),
        ("", "sys.version", False),
        ("", "flyte.ctx().custom_context", False),
    ],
)
def test_a_task_mentions_its_run_if_any_code_that_it_reaches_does(top, first, mentions, new):
    files = pipe(top, first, "111, flyte.ctx().action")
    assert edits(files, "111", new).mentions_run("pipe", "first") == mentions
