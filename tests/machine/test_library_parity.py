"""Differential test with real libraries: a fork of a warm zygote against a fresh interpreter.

`.ci/run libraries` sets LIBRARIES_PYTHON to an environment with every library; by default ours are used."""

import json
import os
import subprocess
import sys

import msgspec
import pytest
from machine_support import a0, ended, pack
from tests.machine.programs.libraries import CASES, UNSEEDED, UNTESTED

from wingbeat.machine.forkserver.libraries import FORK_SAFE
from wingbeat.machine.pool.preloading import PER_ATTEMPT
from wingbeat.storage import COPYING_SCRIPT

PYTHON = os.environ.get("LIBRARIES_PYTHON", sys.executable)
EVERY = "LIBRARIES_PYTHON" in os.environ
NAMES = list(CASES) if EVERY else list(CASES)[:7]
KNOWN = CASES | UNTESTED
PROGRAM = """
import json, os, random, warnings
warnings.simplefilter("ignore")
{top}
import flyte
env = flyte.TaskEnvironment(name="e")

@env.task
def work() -> None:
    variables = {{k: v.replace(os.environ["TMPDIR"], "") for k, v in os.environ.items() if k not in {per_attempt}}}
    unseeded = [repr(eval(each)) for each in {unseeded}]
    same = {{name: repr(eval(each)) for name, each in {cases}.items()}}
    same |= {{"env": variables, "warnings": list(map(str, warnings.filters))}}
    print("RESULT", json.dumps([unseeded, same]))
"""


def test_every_listed_library_has_a_case():
    assert set(CASES) == FORK_SAFE


async def attempts(folders, root, mode, count, names, top="", untested=True, **fields):
    program = PROGRAM.format(
        top="\n".join([top, *(KNOWN[name][0] for name in names)]),
        per_attempt=sorted(PER_ATTEMPT),
        unseeded=["random.random()", *(UNSEEDED[name] for name in names if name in UNSEEDED)],
        cases={name: KNOWN[name][1] for name in names},
    )
    bundle, results = pack(root, {"tiny_tasks.py": program}), []
    async with folders.running(mode=mode, adapter=str(COPYING_SCRIPT), preload_untested=untested) as machine:
        for token in (f"{mode}{n}" for n in range(count)):
            await machine.launch(
                msgspec.structs.replace(
                    a0(folders, bundle, token, "work", DO_NOT_TRACK="true"), interpreter=PYTHON, **fields
                )
            )
            status = await ended(machine, token, 300)
            lines = [line[7:] for line in folders.output(token) if line.startswith("RESULT ")]
            assert lines and status.exit_code == 0, "\n".join(folders.output(token))
            results.append(json.loads(lines[0]))
    return results, status.imports


@pytest.mark.slow
async def test_results_are_equal_and_unseeded_numbers_differ(folders, tmp_path):
    forked, note = await attempts(folders, tmp_path, "zygote", 3, NAMES, threads=2)
    [(_, fresh)], _ = await attempts(folders, tmp_path, "spawn", 1, NAMES, threads=2)
    assert set(note.partition(";")[0].removeprefix("preloaded ").split(", ")) >= set(NAMES), note
    for _, same in forked:
        assert same == fresh
    assert fresh["numpy"].endswith(f"{{{min(2, len(os.sched_getaffinity(0)))}}})")
    for values in zip(*(unseeded for unseeded, _ in forked), strict=True):
        assert len(set(values)) == 3, values


if EVERY:

    async def test_a_database_that_is_left_open_is_checkpointed(folders, tmp_path):
        top = "import duckdb\nkept = duckdb.connect('left.db')\nkept.sql('create table t as select 1')"
        _, note = await attempts(folders, tmp_path, "zygote", 2, ["duckdb"], top)
        assert note.startswith("preloaded duckdb")
        assert [path.name for path in folders.state.glob("zygote*/work/left.*")] == ["left.db"] * 2

    async def test_usual_lines_between_imports_do_not_count_as_patches(folders, tmp_path):
        top = (
            "import requests, yaml, tqdm.auto, numpy as np\nnp.random.seed(0); SIZES = np.arange(3)\n"
            "import matplotlib\nmatplotlib.use('Agg')\nimport logging; log = logging.getLogger('own')\n"
            "import pandas, pyarrow, pydantic, flyte.report\nfrom flyte.io import DataFrame, File\n"
            "class Row(pydantic.BaseModel): n: int\nEMPTY = pandas.DataFrame({'n': [1]})"
        )
        _, note = await attempts(folders, tmp_path, "zygote", 2, ["matplotlib", "sklearn"], top, untested=False)
        assert "above the import" not in note and "sklearn" in note.partition(";")[0], note

    def test_every_option_is_read_and_a_change_is_noticed():
        changes = {
            "decimal": "getcontext().prec = 4",
            "numpy": "seterr('raise')",
            "pandas": "options.display.width = 9",
            "sklearn": "set_config(assume_finite=True)",
            "torch": "set_default_dtype(torch.double)",
            "matplotlib": "rc('font', size=20); matplotlib.use('svg')",
            "networkx": "config.cache_converted_graphs = False",
            "sympy": "core.parameters.global_parameters.evaluate = False",
            "xarray": "set_options(display_width=9)",
            "datasets": "config.HF_HUB_OFFLINE = 'yes'",
            "huggingface_hub": "constants.HF_HUB_CACHE = '/models'",
        }
        lines = [
            "from wingbeat.machine.forkserver.options import library_options as read",
            f"import {','.join(changes)}",
        ]
        lines += [f"old = read(); {k}.{v}; print(*dict(read().items() - old.items()))" for k, v in changes.items()]
        packages = "import sys, types\n" + "".join(
            f"sys.modules[{each.__name__!r}] = types.SimpleNamespace(__path__={each.__path__}, __spec__=None)\n"
            for each in (sys.modules["wingbeat"], sys.modules["wingbeat.machine"])
        )
        printed = subprocess.check_output([PYTHON, "-c", packages + "\n".join(lines)], text=True)
        assert printed.splitlines() == [f"an option of {name}" for name in changes]

    async def test_untested_libraries_are_decided_by_the_trial(folders, tmp_path):
        forked, note = await attempts(folders, tmp_path, "zygote", 4, list(UNTESTED))
        [(_, fresh)], _ = await attempts(folders, tmp_path, "spawn", 1, list(UNTESTED))
        assert note.startswith("preloaded sqlalchemy; imported by each attempt: faker (importing faker draws random")
        assert all(same == fresh for _, same in forked)
        assert len({unseeded[-1] for unseeded, _ in forked}) == 4


async def test_a_thread_count_set_above_the_import_wins(folders, tmp_path):
    top = "os.environ['OMP_NUM_THREADS'] = '1'"
    forked, note = await attempts(folders, tmp_path, "zygote", 3, ["numpy"], top, threads=2)
    assert note.startswith("preloaded numpy")
    assert all(same["numpy"].endswith("{1})") for _, same in forked)
