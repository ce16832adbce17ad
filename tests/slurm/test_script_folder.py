"""A script has the folder and the name that its `#SBATCH` lines give it."""

import json
import os
import subprocess
from types import SimpleNamespace

import pytest

from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.slurm import flyte_plugin

from .test_nodes import context_of, spec_of


class NoInputs:
    async def get(self, uri, limit):
        return b""


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(flyte_plugin, "data_request", lambda *_: {})

    async def run_script(script):
        template = context_of("slurm_script", {"script": script}).template
        context = SimpleNamespace(template=template, input_uri="")
        spec = await flyte_plugin.script_launch(NoInputs(), context, flyte_plugin.config_of(template), spec_of(env={}))
        env = spec.env | {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "SLURM_JOB_NAME": "ours"}
        return subprocess.run(json.loads(spec.argv[-1])["command"][:-1], env=env, capture_output=True, text=True)

    return run_script


@pytest.mark.parametrize(
    "option",
    ["--chdir={}", "--chdir {}", "-D {}", "-D{}", "--chd={}", "--workdir={}", "-D 'a b'", "-D /\n#SBATCH --chdir={}"],
)
async def test_a_script_starts_in_its_folder(run, tmp_path, option):
    (folder := tmp_path / "a b").mkdir()
    done = await run(f"#SBATCH {option.format(repr(str(folder)))}\npwd")
    assert done.stdout == f"{folder}\n"


async def test_a_script_whose_folder_is_missing_does_not_run(run):
    done = await run("#SBATCH --chdir=missing\necho ran")
    assert (done.returncode, done.stdout) == (1, "") and "missing" in done.stderr


@pytest.mark.parametrize(("header", "name"), [("", "ours"), ("#SBATCH -J 'my fit' -o fit.out", "my fit")])
async def test_a_script_starts_at_home_and_sees_its_own_name(run, tmp_path, header, name):
    assert (await run(f'{header}\necho "$PWD $SLURM_JOB_NAME"')).stdout == f"{tmp_path} {name}\n"


@pytest.mark.parametrize(("header", "problem"), [("--chdir", "needs a value"), ("-J fit -d singleton", "singleton")])
async def test_what_cannot_be_applied_is_refused(run, header, problem):
    with pytest.raises(PermanentPluginError, match=problem):
        await run(f"#SBATCH {header}\ntrue")
