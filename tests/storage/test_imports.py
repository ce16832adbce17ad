"""The server waits for the data process at every start, so that process imports little."""

import subprocess
import sys

import pytest


@pytest.mark.usefixtures("starts_processes")
def test_the_data_process_loads_neither_logging_nor_metrics():
    program = "import sys, wingbeat.storage.server; print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    assert not loaded & {"structlog", "prometheus_client", "pydantic"}
