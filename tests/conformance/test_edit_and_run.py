"""Random edits of a project give the same results with preloaded libraries as with `--mode spawn`.

NumPy reads a variable when it is imported, and its `random` package keeps a function of the standard library. So the
results show whether each import has seen what the project did above it. EDIT_SEEDS="10 40" runs other seeds.
"""

import os
import random
import re

import pytest

SEEDS = range(*map(int, os.environ.get("EDIT_SEEDS", "2 8").split()))
VARIABLE = "NUMPY_MADVISE_HUGEPAGE"
PATCH = "secrets.randbits = lambda bits: {}"
FILES = {
    "flow.py": """{comment}
import os
import secrets
import flyte
import dotenv
import helper
SCALE = {constant}
helper.prepare()
settings = dotenv.dotenv_values(".env")
if settings["BITS"]:
    secrets.randbits = lambda bits: int(settings["BITS"])
{above}
import numpy
{added}
{below}
env = flyte.TaskEnvironment("flow", include=[".env"])
{new_task}

@env.task
{kind} draw(n: int = {default}) -> str:
    {opening}
    from numpy.random import SeedSequence
    {body}
    pages = numpy._core.multiarray._get_madvise_hugepage()
    return f"{{min(SeedSequence().entropy, 1000)}} {{pages}} {{n * SCALE}} {{helper.label()}}"

@env.task
async def main() -> str:
    return await draw.aio() + os.environ["FLYTE_INTERNAL_TASK_NAME"]
""",
    "helper.py": """import os
import secrets
{module}

def label():
    return {label}

def prepare():
    {function}
""",
    ".env": "BITS={data}\n",
}
HARMLESS = {
    "comment": ["", "# One\n# Two", '"""Text."""'],
    "constant": ["1", "2", "3 * 4"],
    "default": ["1", "5"],
    "new_task": ["", "@env.task(retries=1)\ndef extra() -> None: ..."],
    "body": ["n += 1", "n += 2\n    n *= 3", PATCH.format(9)],
    "label": ["'a'", "(\n'b')"],
    "kind": ["def", "async def"],
}
AT_IMPORT = {
    "above": ["", PATCH.format(1), f"os.environ['{VARIABLE}'] = '0'"],
    "added": ["", "import pandas", "import PIL.Image"],
    "below": ["", PATCH.format(2), f"os.environ['{VARIABLE}'] = '0'"],
    "opening": ["", PATCH.format(3), "import scipy.sparse"],
    "module": ["", PATCH.format(4)],
    "function": ["pass", PATCH.format(5), f"os.environ['{VARIABLE}'] = '0'"],
    "data": ["", "6"],
}


def play(start_server, folder, seeds, rounds):
    """A round makes harmless edits, which must keep the libraries, and then one at import, which the next undoes."""
    forking, spawning = start_server("--mode", "zygote"), start_server("--mode", "spawn")

    def run(server, parts):
        for name, text in FILES.items():
            (folder / name).write_text(text.format(**parts))
        done = server.go("flow", "main", cwd=folder, PYTHONDONTWRITEBYTECODE="1")
        assert done["phase"] == "SUCCEEDED", (done, parts)
        return done

    def compare(parts):
        done = run(forking, parts)
        assert done["outputs"] == run(spawning, parts)["outputs"], parts
        return done["run"]

    for seed in seeds:
        rng, parts = random.Random(seed), {name: texts[0] for name, texts in (HARMLESS | AT_IMPORT).items()}
        for number in range(rounds):
            parts["module"] = f"int('{seed}{number}')"  # Each round starts with a recording of its own.
            run(forking, parts)
            for name in rng.sample(sorted(HARMLESS), 3):
                parts[name] = rng.choice([text for text in HARMLESS[name] if text != parts[name]])
            edited = compare(parts)
            for action in forking.actions(edited):
                explanation = forking.wingbeat("why", f"{edited}/{action['id']}").flat
                assert "preloaded numpy" in explanation and "restarted" not in explanation, parts
            name = rng.choice(sorted(AT_IMPORT))
            compare(parts | {name: rng.choice(AT_IMPORT[name][1:])})


def test_edits_keep_the_libraries_and_the_results(start_server, tmp_path):
    play(start_server, tmp_path, seeds=(0, 1), rounds=1)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", SEEDS)
def test_many_edits_keep_the_libraries_and_the_results(start_server, tmp_path, seed):
    play(start_server, tmp_path, seeds=(seed,), rounds=4)


@pytest.mark.slow
def test_imports_in_a_body_are_preloaded_unless_an_input_runs_the_users_code(start_server):
    server = start_server("--mode", "zygote")
    done = server.go("opening_imports", "main")
    assert done["outputs"] == [[2, 3, 1, 1, 1]]
    notes = [server.wingbeat("why", f"{done['run']}/{each['id']}").flat for each in server.actions(done["run"])]
    assert sum(bool(re.search(r"preloaded [a-z, ]*sklearn", note)) for note in notes) == 1, notes
    assert ["while its inputs are read" in note for note in notes if "restarted" in note] == [True], notes
