"""Stored data cannot be changed by tasks or clients, and Wingbeat can still delete it."""

import os
import sys

import pytest
from tests.conformance.conftest import Server
from tests.support.waiting import find

pytestmark = pytest.mark.slow

UNPRIVILEGED = ("setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override") if os.getuid() == 0 else ()
"""Makes file modes apply to root."""


def test_outputs_and_uploads_are_read_only_until_they_are_deleted(tmp_path, request):
    server = Server(tmp_path / "data", tmp_path)
    request.addfinalizer(server.stop)

    def wingbeat(*arguments):
        server.run(*UNPRIVILEGED, "wingbeat", *arguments, "--data-dir", str(server.data))

    given = tmp_path / "given"
    given.mkdir()
    for name in ("rows.txt", "more.txt"):
        (given / name).write_text("one")
    wingbeat("up", "--detach", *server.options)
    seen = server.go("tampering", "main", f"--file={given}/rows.txt", f"--folder={given}", f"--marker={tmp_path}/m")
    assert seen["phase"] == "SUCCEEDED", seen["root"]["error"]
    assert seen["outputs"][0] == []
    client = (sys.executable, "tampering.py", str(server.data / "flyte.yaml"), seen["run"])
    assert server.run(*UNPRIVILEGED, *client, TMPDIR=str(tmp_path)).out.splitlines()[-1] == "[]"

    wingbeat("prune", "--yes", seen["run"])
    left = find(server.data, "rows.txt")
    assert left and all("uploads" in path.parts for path in left)
    server.stop()
    wingbeat("reset", "--yes")
    assert not find(server.data, "rows.txt")
