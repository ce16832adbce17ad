"""What a task's pod prints has neither its credential nor its secrets."""

import subprocess
import sys
from pathlib import Path

import pytest

from wingbeat.execution.credentials import Workload
from wingbeat.sdk.bundle import library
from wingbeat.sdk.runtime import masking

ENDPOINT = Workload("run", "local", "p", "d", "r").endpoint("http://127.0.0.1:9", b"key")
PROGRAM = """
import logging, os, sys, zlib
logging.basicConfig()
exec(zlib.decompress(sys.stdin.buffer.read()), {})
sys.modules["_wingbeat.sdk.runtime.masking"].mask_output()
url = os.environ["_U_EP_OVERRIDE"]
print("printed", url, os.environ["PASSWORD"])
logging.error("logged %s", url.replace("http://", "dns:///"))
raise ConnectionError(f"raised {url}/service")
"""


@pytest.mark.usefixtures("starts_processes")
def test_prints_earlier_log_handlers_and_tracebacks_are_masked():
    env = {"_U_EP_OVERRIDE": ENDPOINT, "PASSWORD": "hunter-of-the-marsh", "_WINGBEAT_SECRET_SOURCES": '["PASSWORD"]'}
    code = library(Path(masking.__file__))
    done = subprocess.run([sys.executable, "-S", "-c", PROGRAM], input=code, env=env, capture_output=True)
    assert done.stdout == b"printed http://127.0.0.1:9/*** ***\n"
    assert b"logged dns:///127.0.0.1:9/***\n" in done.stderr and b"raised http://127.0.0.1:9/***/service" in done.stderr
