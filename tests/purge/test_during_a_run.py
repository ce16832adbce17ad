"""Files that vanish while a run still uses them."""

from pathlib import Path

import pytest
from tests.support.waiting import until

from .test_purge import server as server

pytestmark = pytest.mark.slow


def test_a_parent_that_passed_on_a_damaged_folder_is_not_reused(server, tmp_path):
    server.up()
    run = server.start("relay", "main", "--signals", str(tmp_path))
    folder = until(lambda: (tmp_path / "folder").exists() and (tmp_path / "folder").read_text(), 120, server.log_tail)
    Path(folder).chmod(0o700)
    Path(folder, "b").unlink()
    (tmp_path / "go").touch()
    assert server.finish(run)["outputs"] == [2]
    assert server.finish(server.start("relay", "main", "--signals", str(tmp_path)))["outputs"] == [3]
