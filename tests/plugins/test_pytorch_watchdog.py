"""The PyTorch plugin's watchdog ends a task only if its exited ranks stay unreaped."""

import os
import subprocess
import sys
import threading

import pytest

from wingbeat.plugins.process.frameworks import driver


def test_the_watchdog_starts_only_for_a_child_that_two_checks_in_a_row_find(monkeypatch):
    found, checks_left = [0, 7, 0, 7, 8, 8, 0], []
    monkeypatch.setattr(driver, "_exited_child", lambda: found.pop(0) if found else 0)
    started, stop = threading.Event(), threading.Event()

    def start_watchdog(nproc, check_interval):
        checks_left.append(len(found))
        started.set()
        return stop

    done = driver._when_stuck(start_watchdog)(nproc=2, check_interval=0)
    started.wait(60)
    done.set()
    assert stop.wait(60) and checks_left == [1]


@pytest.mark.skipif(sys.platform != "linux", reason="the watchdog reads /proc")
def test_an_exited_child_is_found_and_left_for_its_owner():
    child = subprocess.Popen(["sh", "-c", "exit 3"])
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert driver._exited_child() and child.wait() == 3
