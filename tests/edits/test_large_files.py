"""A data file of any size may name code for a library to load."""

import io
import tarfile

import pytest

from wingbeat.control.recovery.edits.worker import Limits, Request, results

PIPE = b"""import flyte, helpers, lib
env = flyte.TaskEnvironment('env')
@env.task
def configured(): return lib.run('conf.yaml')
@env.task
def direct(): return helpers.scale()
@env.task
def plain(): return 1
"""
ROWS = b"- 0.25\n" * 200_000


def packed(factor, data):
    buffer = io.BytesIO()
    files = {"conf.yaml": data, "pipe.py": PIPE, "helpers.py": b"def scale(): return %d" % factor}
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


@pytest.mark.parametrize(
    ("data", "limits", "affected"),
    [
        (ROWS + b"_target_: helpers.scale", Limits(), ["configured", "direct"]),
        (ROWS, Limits(), ["direct"]),
        (ROWS, Limits(source=1000), ["configured", "direct"]),
        (b"\0" + ROWS, Limits(source=1000), ["direct"]),
    ],
    ids=["names it", "names nothing", "too large to search", "binary"],
)
def test_an_edit_affects_a_task_whose_large_data_file_may_name_the_code(data, limits, affected):
    bundles = [packed(factor, data) for factor in (1, 2)]
    *_, edits = results(Request(limits, [(len(each), False) for each in bundles]), io.BytesIO(b"".join(bundles)))
    assert [name for name in ("configured", "direct", "plain") if edits.of("pipe", name).code] == affected
