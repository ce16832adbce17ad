"""What a task's pod prints has neither its credential nor its secrets, and the task ends as it would without that."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from wingbeat.execution.credentials import Workload
from wingbeat.sdk.bundle import bundle, library
from wingbeat.sdk.runtime import masking, output_masking

ENDPOINT = Workload("run", "local", "p", "d", "r").endpoint("http://127.0.0.1:9", b"key")
ENV = {"_U_EP_OVERRIDE": ENDPOINT, "PASSWORD": "hunter of/the marsh", "_WINGBEAT_SECRET_SOURCES": '["PASSWORD"]'}
MASKED = (sys.executable, "-ISc", *bundle(Path(output_masking.__file__)))
PROGRAM = """
import logging, os, subprocess, sys, urllib.parse, zlib
logging.basicConfig()
exec(zlib.decompress(sys.stdin.buffer.read()), {})
sys.modules["_wingbeat.sdk.runtime.masking"].mask_prints()
url = os.environ["_U_EP_OVERRIDE"]
print("printed", url, urllib.parse.quote(os.environ["PASSWORD"]), flush=True)
subprocess.run(["/usr/bin/printenv", "_U_EP_OVERRIDE", "PASSWORD"])
logging.error("logged %s", url.replace("http://", "dns:///"))
raise ConnectionError(f"raised {url}/service")
"""
WAITS = """
import signal, time
signal.signal(signal.SIGUSR1, lambda *_: 1 / 0)
print("ready", flush=True)
for _ in range(900):
    time.sleep(0.1)
"""
processes = pytest.mark.usefixtures("starts_processes")


def run(program, **options):
    return subprocess.run([*MASKED, sys.executable, "-Sc", program], env=ENV, capture_output=True, **options)


@processes
def test_prints_subprocesses_earlier_log_handlers_and_tracebacks_are_masked():
    done = run(PROGRAM, input=library(Path(masking.__file__)))
    assert done.stdout == b"printed http://127.0.0.1:9/*** ***\nhttp://127.0.0.1:9/***\n***\n"
    assert b"logged dns:///127.0.0.1:9/***\n" in done.stderr and b"raised http://127.0.0.1:9/***/service" in done.stderr
    assert done.returncode == 1


@processes
def test_a_killed_task_loses_no_output_and_a_subprocess_that_stays_holds_nothing_up():
    stays = "subprocess.Popen(['/bin/sh', '-c', 'while kill -0 $0; do sleep 0.1; done 2>&-', str(os.getppid())])"
    done = run(
        f"import os, subprocess; {stays}; print('x' * 3_000_000, end='wbt', flush=True); os.kill(os.getpid(), 9)"
    )
    assert (done.returncode, done.stdout) == (137, b"x" * 3_000_000 + b"wbt")


@processes
def test_a_signal_reaches_the_task():
    with subprocess.Popen([*MASKED, sys.executable, "-Sc", WAITS], env=ENV, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        process.terminate()
        assert process.wait(60) == 128 + signal.SIGTERM


@processes
def test_no_thread_of_the_parent_takes_a_signal_that_is_meant_for_the_task():
    with subprocess.Popen([*MASKED, sys.executable, "-Sc", WAITS], env=ENV, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        copier = max(thread.id for thread in psutil.Process(process.pid).threads())
        os.kill(copier, signal.SIGUSR1)  # The kernel prefers that thread, if it accepts the signal.
        assert process.wait(30) == 1


@processes
@pytest.mark.needs("sandboxes")
def test_in_place_of_a_containers_first_process_the_task_gets_only_the_signals_that_it_handles():
    container = ("/usr/bin/unshare", "--map-root-user", "--pid", "--fork", "--mount-proc")
    with subprocess.Popen(
        [*container, *MASKED, sys.executable, "-Sc", WAITS], env=ENV, stdout=subprocess.PIPE
    ) as outer:
        outer.stdout.readline()
        (first,) = psutil.Process(outer.pid).children()
        first.send_signal(signal.SIGHUP)
        first.send_signal(signal.SIGUSR1)
        assert outer.wait(60) == 1


@pytest.mark.parametrize("cut", range(24))
def test_a_credential_is_masked_wherever_a_read_ends(cut):
    text, masker = b"at: sisignature, key sig", output_masking.Masker([b"signature", b"key"])
    assert masker.feed(text[:cut]) + masker.feed(text[cut:]) + masker.held == b"at: si***, *** sig"
