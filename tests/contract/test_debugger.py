"""`pdb` reaches the terminal from every back end."""

import re
import sys

import pytest

pytestmark = [pytest.mark.timeout(900), pytest.mark.client]


def test_a_breakpoint_and_a_failure_open_the_debugger(back_end):
    server = back_end.server

    def debug(commands, verb, *arguments):
        python, where = sys.executable, ("--data-dir", server.data)
        if hasattr(server, "api"):
            where = ("--endpoint", server.endpoint)
        elif hasattr(server, "cluster"):
            python, where = "python", ()
        mode = {"CONTRACT_REUSABLE": "1" * back_end.reusable}
        return server.run(python, "debugged.py", commands, verb, *where, *arguments, timeout=400, **mode).out

    text = debug("p n + 100;!n = 0;continue", "run", "debugged.py", "main", "--n", "8")
    assert ")halve()" in text and "\n108" in text and "ZeroDivisionError" in text, text
    text = debug("!n = 1;continue;p ('seen', n, half)", "debug", re.search(r"Run (\w+): http", text)[1])
    assert "-> return n / half" in text and "('seen', 8, 0)" in text, text
