"""Which edits of a code bundle keep the recording of its imports."""

import pytest
from machine_support import pack

from wingbeat.machine.forkserver.fingerprints import Progress, UnpackedBundle
from wingbeat.machine.forkserver.openings import opening_of

FILES = {
    "flow.py": '''"""A workflow."""
import flyte
from helper import LEVEL as level, prepare, steps
RATE = 0.1
prepare(level), steps()
import pandas
env = flyte.TaskEnvironment("e", resources=flyte.Resources(cpu=1))
print("loaded")

@env.task(retries=1)
def train(n: int = 3) -> float:
    import sklearn
    return n * RATE

if __name__ == "__main__":
    flyte.run(train)
''',
    "helper.py": "LEVEL = 1\ndef prepare(n): return 'ran'\ndef later(): return 'idle'\ndef steps(): yield\n",
    "settings.ini": "threads=1",
}
RAN = frozenset({("flow.py", "<module>"), ("helper.py", "<module>"), ("helper.py", "prepare")})
AT_THE_TOP, IN_THE_BODY = Progress(RAN, (("flow.py", 6),)), Progress(RAN, (), ("flow.py", "train"))


def survives(folder, progress, old, new, files=FILES):
    assert any(old in text for text in files.values())
    for name, text in files.items():
        (folder / name).write_text(text)
    archive = pack(folder, files).name
    fingerprint = UnpackedBundle(str(folder), archive).fingerprint(progress, {"flow.py", "helper.py"})
    for name, text in files.items():
        (folder / name).write_text(text.replace(old, new))
    (folder / "fonts.json").write_text("A sandbox gets what its zygote has written to the home folder.")
    return UnpackedBundle(str(folder), archive).matches(fingerprint)


@pytest.mark.parametrize(
    ("old", "new", "at_the_top", "in_the_body"),
    [
        ("return n * RATE", "n += 1\n    return n", True, True),
        ('"""A workflow."""', '\ufeff# Note\r\n"""Better."""', True, True),
        ("RATE = 0.1", "RATE = 1 / 8\nSIZES = [1, 2]", True, True),
        ("import flyte", "import time\nimport flyte", True, True),
        ("n: int = 3", "n: int = 4, names: list[str] | None = None", True, True),
        ("retries=1", "cache='auto'", True, True),
        ("cpu=1", "cpu=1, memory='1Gi'", True, True),
        ("if __name__", "@env.task\ndef new(): pass\nif __name__", True, True),
        ("flyte.run(train)", "flyte.run(train, 5)", True, True),
        ("'idle'", "'edited'", True, True),
        ('print("loaded")', "patch()", True, False),
        ("import sklearn", "patch()\n    import sklearn", True, False),
        ("import sklearn", "import sklearn, torch", True, False),
        ("n: int = 3", "n: int = patch()", True, False),
        ("retries=1", "retries=patch()", True, False),
        ("def train", "@patching\ndef train", True, False),
        ("import pandas", "patch()\nimport pandas", False, False),
        ("import pandas", "import numpy\nimport pandas", False, False),
        ("RATE = 0.1", "RATE = patch()", False, False),
        ("RATE = 0.1", "def prepare(n): patch()", False, False),
        ("LEVEL = 1", "LEVEL = 2", False, False),
        ("'ran'", "patch()", False, False),
        ("yield", "patch()", False, False),
        ("threads=1", "threads=2", False, False),
        ("'idle'", "(", False, False),
    ],
)
def test_an_edit_counts_if_it_can_affect_an_import(tmp_path, old, new, at_the_top, in_the_body):
    assert survives(tmp_path, AT_THE_TOP, old, new) == at_the_top
    assert survives(tmp_path, IN_THE_BODY, old, new) == in_the_body


@pytest.mark.parametrize("use", ["configure(globals())", "import flow; configure(flow)", "configure('flow')"])
def test_a_constant_counts_if_code_can_reach_it_without_its_name(tmp_path, use):
    files = FILES | {"flow.py": FILES["flow.py"].replace("steps()", f"steps(); {use}")}
    assert not survives(tmp_path, AT_THE_TOP, "0.1", "0.2", files)


def test_a_data_file_does_not_count_if_nothing_is_called_above_the_imports(tmp_path):
    files = FILES | {"flow.py": FILES["flow.py"].replace("prepare(level), steps()", "")}
    assert survives(tmp_path, AT_THE_TOP, "threads=1", "threads=2", files)


@pytest.mark.parametrize(
    ("body", "imports"),
    [
        ("'Text.'\n import os, a.b as c\n from .d import (e,\n f)\n go()\n import g", ["a.b", ".d e f"]),
        ("import a\n return lambda: a", ["a"]),
        ("import a; go()", []),
        ("if x:\n  import a", []),
    ],
)
def test_an_opening_ends_at_the_first_line_that_does_anything_else(body, imports):
    scope = {}
    exec(f"async def task(x):\n {body}", scope)
    assert opening_of(scope["task"].__code__).imports == imports
