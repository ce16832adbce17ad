"""The commands read inputs and settings with the one conversion, through a real server and in a zone other than UTC."""

import datetime as dt
import json
import math

import pytest
from flyteidl2.core.types_pb2 import LiteralType
from tests.support.server import Server

from wingbeat.control.rpc.codec import JsonCodec

pytestmark = pytest.mark.client

PROGRAM = """
import dataclasses, datetime as dt, enum, os, typing
import flyte, pydantic
from flyte.io import File

env = flyte.TaskEnvironment("typed")

class Mode(enum.Enum):
    FAST = "fast"
    EXACT = "exact"

@dataclasses.dataclass
class Job:
    zip: str
    epochs: int = 1
    mode: Mode = Mode.FAST
    wait: dt.timedelta = dt.timedelta()
    data: File | None = None

class Limits(pydantic.BaseModel):
    rate: float = pydantic.Field(0.5, le=1)
    size: int = 32

@env.task
def main(
    job: Job,
    code: int | str,
    at: dt.datetime,
    day: dt.date,
    ranks: dict[str, float],
    loose: dict[str, typing.Any],
    limits: Limits = Limits(size=64),
    speed: typing.Literal["low", "high"] = "low",
    note: str | None = None,
) -> str:
    with job.data.open_sync() as data:
        text = bytes(data.read()).decode()
    fields = [job.zip, job.epochs, job.mode.name, job.wait.seconds, text]
    return repr([*fields, code, at.isoformat(), str(day), ranks, loose, dict(limits), speed, note])

@env.task
def content(file: File | None = None) -> str:
    with file.open_sync() as data:
        return bytes(data.read()).decode()

@dataclasses.dataclass
class Best:
    loss: float = float("inf")

class Clip(pydantic.BaseModel):
    norm: float = float("nan")
    max_steps: int = pydantic.Field(8, alias="maxSteps")

@env.task
def unbounded(best: Best = Best(), clip: Clip = Clip(), other: Best | None = None) -> str:
    return repr([best.loss, clip.norm, clip.max_steps, other.loss])

@env.task
def age(at: dt.datetime) -> float:
    return at.timestamp()

@env.task
def echo(value: typing.Any) -> str:
    return repr(value)

@env.task
def variables() -> list[str]:
    return [os.environ[name] for name in ("PY", "ZIP", "EMPTY", "FOLDER")]
"""
INPUTS = (
    *("--job", "job.YAML", "--code", "007", "--at", "2030-01-31T00:30", "--day", "2030-01-31"),
    *("--ranks", '{"b": 1, "a": 2}', "--loose", '{"n": 2.0}', "--limits", '{"rate": 1}'),
)
RECEIVED = [
    *("0123", 10, "EXACT", 5400, "hello", "007", "2030-01-31T00:30:00+09:00", "2030-01-31"),
    *({"b": 1.0, "a": 2.0}, {"n": 2.0}, {"rate": 1.0, "size": 64}, "low", None),
]


@pytest.fixture(scope="module")
def server(tmp_path_factory, starts_processes):
    home = tmp_path_factory.mktemp("typed")
    (home / "typed.py").write_text(PROGRAM)
    (home / "data.txt").write_text("hello")
    (home / "job.YAML").write_text("zip: 0123\nepochs: 010\nmode: exact\nwait: 1h30m\ndata: data.txt\n")
    server = Server(home / "data", home)
    server.up()
    try:
        server.wingbeat("init", cwd=home)
        server.env["TZ"] = "Asia/Tokyo"
        server.flyte("deploy", "typed.py", "env", cwd=home)
        yield server
    finally:
        server.stop()


def result(server, *words):
    return json.loads(server.run("wingbeat", *words, cwd=server.home).out)["outputs"]["o0"]


@pytest.mark.parametrize("task", [("typed.py", "main"), ("deployed-task", "typed.main")], ids=["file", "deployed"])
def test_inputs_arrive_as_they_were_typed(server, task):
    assert result(server, "run", "--json", *task, *INPUTS) == repr(RECEIVED)


@pytest.mark.parametrize("task", [("typed.py", "content"), ("deployed-task", "typed.content")])
def test_a_file_input_is_not_read_as_the_description_of_another_file(server, task):
    (server.home / "manifest.json").write_text(text := json.dumps({"path": str(server.home / "data.txt")}))
    assert result(server, "run", "--json", *task, "--file", "manifest.json") == text


def test_flyte_run_and_rerun_read_inputs_in_the_same_way(server):
    server.flyte("run", "--name", "first", "typed.py", "main", *INPUTS, cwd=server.home)
    assert result(server, "watch", "--json", "first") == repr(RECEIVED)
    server.flyte("rerun", "first", "--name", "second", "--code", "008", cwd=server.home)
    assert result(server, "watch", "--json", "second") == repr(RECEIVED).replace("007", "008")


@pytest.mark.parametrize("task", [("typed.py", "main"), ("deployed-task", "typed.main")], ids=["file", "deployed"])
def test_a_refusal_lists_the_wrong_fields_of_all_inputs(server, task):
    wrong = ("--job", '{"zip": [1], "epoch": 50}', "--limits", '{"rate": 5}', "--at", "2030-02-30")
    done = server.run("wingbeat", "run", *task, *INPUTS, *wrong, cwd=server.home, check=False)
    assert done.code == 2, done.text
    for problem in ("job.zip must be text", "did you mean epochs?", "limits.rate is invalid", "at must be a time"):
        assert problem in done.flat


@pytest.mark.parametrize("task", [("typed.py", "unbounded"), ("deployed-task", "typed.unbounded")])
def test_a_class_may_have_defaults_that_are_not_finite(server, task):
    inputs = ("--clip", '{"maxSteps": 9}', "--other", "{}")
    done = server.run("wingbeat", "run", "--json", *task, *inputs, cwd=server.home)
    assert json.loads(done.out)["outputs"]["o0"] == "[inf, nan, 9, inf]"
    assert "serializer warnings" not in done.text


def test_the_console_gets_a_type_with_such_a_default_as_json():
    type = LiteralType(union_type={"variants": [{"metadata": {"default": [-math.inf, 1.5]}}]})
    [variant] = json.loads(JsonCodec().encode(type))["unionType"]["variants"]
    assert variant["metadata"] == {"default": ["-inf", 1.5]}


def test_an_input_of_any_type_is_text(server):
    assert result(server, "run", "--json", "typed.py", "echo", "--value", "007") == "'007'"


def test_now_is_the_present(server):
    before = dt.datetime.now(dt.UTC).timestamp()
    at = result(server, "run", "--json", "typed.py", "age", "--at", "now")
    assert before <= at <= dt.datetime.now(dt.UTC).timestamp()


def test_settings_keep_their_text_also_through_the_editor(server):
    variables = "environment_variables:\n  PY: 3.10\n  ZIP: 01234\n  EMPTY:\n  FOLDER: C:\\new\n"
    (server.home / "settings.yaml").write_text(variables, encoding="utf-8-sig", newline="\r\n")
    edit = ("edit", "settings", "--domain", "development")
    server.flyte(*edit, "--from-file", "settings.yaml", cwd=server.home)
    (editor := server.home / "editor").write_text('#!/bin/sh\nprintf "\\nlabels: {team: 007}\\n" >> "$1"\n')
    editor.chmod(0o755)
    server.run("sh", "-c", f"yes | flyte {' '.join(edit)}", cwd=server.home, EDITOR=str(editor))
    assert "007" in server.flyte("get", "settings", "--domain", "development").text
    assert result(server, "run", "--json", "typed.py", "variables") == ["3.10", "01234", "", "C:\\new"]


DERIVED = """
import dataclasses
import flyte

env = flyte.TaskEnvironment("derived")


@dataclasses.dataclass
class Experiment:
    name: str = "base"
    seed: int = 1
    out: str = "runs/{name}"

    def __post_init__(self):
        self.out = self.out.format(name=self.name)


@env.task
def train(experiment: Experiment = Experiment(seed=7)) -> str:
    return f"{experiment.out} {experiment.seed}"
"""


def test_a_deployed_task_derives_a_field_of_its_default_again(server):
    (server.home / "derived.py").write_text(DERIVED)
    server.flyte("deploy", "derived.py", "env", cwd=server.home)
    words = ("run", "--json", "deployed-task", "derived.train", "--experiment", '{"name": "b"}')
    assert result(server, *words) == "runs/b 7"
