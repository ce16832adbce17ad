"""The server's log."""

import subprocess
import sys

import pytest

PROGRAM = """
import logging, os, sys, structlog
from wingbeat.server.runtime import configure_logging

def connect(url):
    raise OSError("connection refused")

configure_logging("info", sys.argv[1])
for log in (logging.getLogger("a"), structlog.get_logger("b")):
    try:
        connect(os.environ["DATABASE"])
    except OSError:
        log.exception("failed")
"""


@pytest.mark.parametrize("format", ["text", "json"])
@pytest.mark.usefixtures("starts_processes")
def test_tracebacks_show_no_local_variables(format):
    env = {"DATABASE": "postgresql://u:hunter2@db/w"}
    log = subprocess.run([sys.executable, "-c", PROGRAM, format], env=env, capture_output=True, text=True).stderr
    assert log.count("OSError: connection refused") == 2 and "in connect" in log
    assert "hunter2" not in log


@pytest.mark.parametrize("format", ["text", "json"])
@pytest.mark.usefixtures("starts_processes")
def test_users_text_in_the_log_cannot_control_the_terminal(format):
    program = PROGRAM.replace('"connection refused"', "url").replace('"failed"', 'os.environ["DATABASE"]')
    env = {"DATABASE": "marker\x1b]52;c;aGk=\x07\x1b[2J"}
    log = subprocess.run([sys.executable, "-c", program, format], env=env, capture_output=True, text=True).stderr
    assert log.count("marker") == 4 and "\x1b]" not in log and "\x1b[2J" not in log
