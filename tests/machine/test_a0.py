"""Real Flyte tasks, run by the SDK's own `a0`."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from machine_support import Folders, a0, ended, pack, reached, until

from wingbeat.machine import LocalMachine, ProcessState
from wingbeat.storage import COPYING_SCRIPT

TASKS = """
import asyncio, os, sys, time
import flyte

env = flyte.TaskEnvironment(name="e")

@env.task
async def hello() -> int:
    import fsspec.config
    print("value", os.environ.get("VALUE"), "fsspec", fsspec.config.conf, "argv0", sys.argv[0], os.getcwd())
    import multiprocessing
    return 7

@env.task
def fails() -> int:
    raise ValueError("on purpose")

@env.task
def exits() -> int:
    print("no newline", end="")
    sys.stdout.flush()
    os._exit(9)

@env.task
def hangs() -> int:
    import atexit
    print("up")
    time.sleep(600)
"""


@pytest.fixture
def bundle(tmp_path: Path) -> Path:
    return pack(tmp_path, {"tiny_tasks.py": TASKS})


def outputs(bundle: Path, token: str) -> list[str]:
    return sorted(path.name for path in (bundle.parent / "out" / token).iterdir())


@pytest.mark.parametrize("mode", ["zygote", "spawn"])
async def test_a_task_runs_and_fails_the_same_forked_or_in_a_fresh_interpreter(
    folders: Folders, bundle: Path, mode: str
) -> None:
    async with folders.running(mode=mode) as machine:
        hello = await machine.warm(sys.executable)
        assert hello["mode"] == ("fork" if mode == "zygote" else "spawn")
        await machine.launch(a0(folders, bundle, "good", "hello", VALUE="41"))
        await machine.launch(a0(folders, bundle, "bad", "fails"))
        await machine.launch(a0(folders, bundle, "gone", "exits"))
        await machine.launch(a0(folders, bundle, "missing", "hello", module="no_such_module"))
        for token, code, files in (
            ("good", 0, ["outputs.pb"]),
            ("bad", 0, ["error.pb"]),
            ("gone", 9, []),
            ("missing", 1, ["error.pb"]),
        ):
            status = await ended(machine, token, 60)
            assert (token, status.exit_code, outputs(bundle, token)) == (token, code, files)
        line = next(text for text in folders.output("good") if text.startswith("value"))
        assert line.startswith("value 41 fsspec {'file': {'auto_mkdir': True}} argv0 ")
        assert line.endswith(str(folders.state / "good" / "work"))
        assert any("on purpose" in text for text in folders.output("bad"))
        assert "no newline" in folders.output("gone")


async def test_a_forked_task_follows_its_own_environment_not_the_zygotes(folders: Folders, bundle: Path) -> None:
    async with folders.running(mode="zygote", interpreter_env={"VALUE": "of the zygote"}) as machine:
        await machine.launch(a0(folders, bundle, "t1", "hello", FSSPEC_MEMORY='{"x": 1}'))
        assert (await ended(machine, "t1")).exit_code == 0
        line = next(text for text in folders.output("t1") if text.startswith("value"))
        assert "value None fsspec {'file': {'auto_mkdir': True}, 'memory': {'x': 1}}" in line


async def test_the_log_of_a_forked_task_has_what_it_printed_and_no_warning_that_it_ran(
    folders: Folders, bundle: Path
) -> None:
    async with folders.running(mode="zygote") as machine:
        await machine.launch(a0(folders, bundle, "t1", "hello"))
        assert (await ended(machine, "t1")).exit_code == 0
        [line] = folders.output("t1")
        assert line.startswith("value")


async def test_a_variable_that_only_a_new_interpreter_follows_gets_one(folders: Folders, bundle: Path) -> None:
    async with folders.running(mode="zygote") as machine:
        await machine.launch(a0(folders, bundle, "t1", "hello", PYTHONHASHSEED="7"))
        assert (await ended(machine, "t1")).exit_code == 0
        assert (
            "system",
            "started with a fresh interpreter, because the environment sets PYTHONHASHSEED",
        ) in folders.log("t1")


async def test_a_forked_task_is_killed_and_carries_its_token_though_it_never_ran_exec(
    folders: Folders, bundle: Path
) -> None:
    async with folders.running(mode="zygote") as machine:
        await machine.launch(a0(folders, bundle, "t1", "hangs"))
        await until(lambda: "up" in folders.output("t1"))
        assert folders.alive() == {"t1"}
        await machine.kill("t1", why="abort")
        status = await machine.observe("t1")
        assert (status.state, status.signal) == (ProcessState.EXITED, 15)


async def test_an_sdk_whose_internals_changed_is_spawned_and_that_is_said(folders: Folders, bundle: Path) -> None:
    # A sitecustomize-like preload is not possible from outside; a preloaded module that starts a thread is.
    extra = bundle.parent / "extra"
    extra.mkdir()
    (extra / "starts_a_thread.py").write_text(
        "import threading, time\nthreading.Thread(target=time.sleep, args=(600,), daemon=True, name='mine').start()\n"
    )
    settings = {"interpreter_env": {"PYTHONPATH": str(extra)}, "preload": ["starts_a_thread"]}
    async with folders.running(mode="zygote", **settings) as machine:
        hello = await machine.warm(sys.executable)
        assert hello["mode"] == "spawn"
        assert "2 threads are running (MainThread, mine), and forking requires exactly one" in hello["why"]
        await machine.launch(a0(folders, bundle, "t1", "hello"))
        assert (await ended(machine, "t1", 60)).exit_code == 0
        assert outputs(bundle, "t1") == ["outputs.pb"]


async def test_a_forked_task_is_ready_when_its_runtime_is_and_frees_its_turn_to_start(
    folders: Folders, bundle: Path
) -> None:
    machine: LocalMachine
    from wingbeat.machine import BudgetSettings

    async with folders.running(mode="zygote", budget=BudgetSettings(cpus=4, memory=1 << 32, startups=1)) as machine:
        await machine.launch(a0(folders, bundle, "t1", "hangs"))
        await machine.launch(a0(folders, bundle, "t2", "hello"))
        assert (await ended(machine, "t2")).exit_code == 0
        assert (await reached(machine, "t1", ProcessState.RUNNING)).pid > 0


@pytest.mark.parametrize(
    ("variable", "value", "module", "expression", "fresh"),
    [
        (
            "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION",
            "python",
            "google.protobuf.internal.api_implementation",
            "Type()",
            True,
        ),
        ("MSGPACK_PUREPYTHON", "msgpack.fallback", "msgpack", "Packer.__module__", True),
        ("_F_TE_MAX_COROS", "3", "flyte.types._type_engine", "_TYPE_ENGINE_COROS_BATCH_SIZE", True),
        ("_WINGBEAT_SECRET_SOURCES", "[]", "os", "environ['_WINGBEAT_SECRET_SOURCES']", False),
        ("LOG_LEVEL", "40", "logging", "getLogger('flyte').level", False),
    ],
)
async def test_a_variable_that_the_sdk_reads_at_import_takes_effect(
    folders, tmp_path, variable, value, module, expression, fresh
):
    bundle = pack(tmp_path, {"tiny_tasks.py": f"{TASKS}\nimport {module} as m\nprint(m.{expression})"})
    async with folders.running(mode="zygote", adapter=str(COPYING_SCRIPT)) as machine:
        await machine.launch(a0(folders, bundle, "t1", "hello", **{variable: value}))
        assert (await ended(machine, "t1", 60)).exit_code == 0
    assert value in folders.output("t1")
    assert any("fresh interpreter" in text for _, text in folders.log("t1")) is fresh


async def test_a_task_that_calls_no_other_starts_no_controller_thread(folders, tmp_path):
    bundle = pack(tmp_path, {"tiny_tasks.py": f"{TASKS}\nimport threading\nprint(threading.enumerate())"})
    for mode, expected in (("zygote", False), ("spawn", True)):
        async with folders.running(mode=mode) as machine:
            await machine.launch(a0(folders, bundle, mode, "hello"))
            await ended(machine, mode, 60)
        assert outputs(bundle, mode) == ["outputs.pb"]
        assert any("ControllerThread" in line for line in folders.output(mode)) is expected


CONVERTING = """
import dataclasses, sys, typing
import flyte, pydantic
from flyte.types import TypeEngine

before = set(sys.modules)
env = flyte.TaskEnvironment(name="e")

@dataclasses.dataclass
class Order:
    items: dict[str, int]

class Invoice(pydantic.BaseModel):
    lines: list[str]

class Totals(typing.TypedDict):
    cents: int

@env.task
async def convert() -> int:
    for kind, value in {Order: Order({"tea": 2}), Invoice: Invoice(lines=["tea"]), Totals: {"cents": 9}}.items():
        literal = await TypeEngine.to_literal(value, kind, TypeEngine.to_literal_type(kind))
        assert await TypeEngine.to_python_value(literal, kind) == value
    print("imported", sorted(set(sys.modules) - before))
    return 1
"""


async def test_a_forked_task_imports_nothing_to_convert_a_dataclass_or_a_model(
    folders: Folders, tmp_path: Path
) -> None:
    async with folders.running(mode="zygote") as machine:
        await machine.launch(a0(folders, pack(tmp_path, {"tiny_tasks.py": CONVERTING}), "good", "convert"))
        await ended(machine, "good", 60)
        assert folders.output("good") == ["imported []"]
