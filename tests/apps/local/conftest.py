from __future__ import annotations

import shutil
import signal
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from local_support import House

from wingbeat.machine.system.processes import ProcessTable, send


@pytest.fixture
def house(tmp_path: Path, starts_processes) -> Iterator[House]:
    short = Path(tempfile.mkdtemp(prefix="wb-", dir="/tmp"))
    marker = uuid.uuid4().hex
    yield House(tmp_path, short, marker)
    left = [process for process in ProcessTable.read(marker).by_pid.values() if process.token]
    for process in left:
        send(process, signal.SIGKILL)
    shutil.rmtree(short, ignore_errors=True)
    assert not left, "processes were left behind"
