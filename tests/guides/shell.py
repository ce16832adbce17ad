"""An administrator's terminal, and the commands of the guides."""

import contextlib
import os
import re
import signal
import subprocess

from .images import ROOT


def blocks(page, heading, language="sh"):
    """The code blocks between a heading and the next one."""
    text = (ROOT / "docs/kubernetes" / page).read_text()
    found, current = [], ""
    for match in re.finditer(r"^#+ ([^\n]*)|^( *)```(\w*)\n(.*?)^ *```", text, re.M | re.S):
        if match[1]:
            current = match[1]
        elif match[3] == language and heading in (None, current):
            found.append(re.sub(f"(?m)^{match[2]}", "", match[4]))
    assert found, f"{page} has no {language} block under {heading!r}"
    return found


class Shell:
    """Runs scripts in one folder. Variables and background jobs outlive the script that made them."""

    def __init__(self, folder, env):
        self.folder, self.env, self._groups = folder, env, []
        self._state = folder.with_name("shell")
        self._state.mkdir()

    def __call__(self, script, *, input="", timeout=600):
        """What it printed to standard output. It has to succeed."""
        out, err, env = (self._state / f"{len(self._groups)}.{name}" for name in ("out", "err", "env"))
        command = ["bash", "-aeo", "pipefail", "-c", f"{script}\nenv -0 > {env}"]
        with out.open("w") as stdout, err.open("w") as stderr:
            how = {"cwd": self.folder, "env": self.env, "stdout": stdout, "stderr": stderr, "start_new_session": True}
            process = subprocess.Popen(command, stdin=subprocess.PIPE, **how)
        self._groups.append(process.pid)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.communicate(input.encode(), timeout)
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
        assert process.wait() == 0, f"{script}\n{out.read_text()[-4000:]}\n{err.read_text()[-4000:]}"
        self.env = dict(each.split("=", 1) for each in env.read_text().split("\0") if each)
        self.env.pop("SHLVL", None)
        if not re.search(r"&\s*(\w+=\$!\s*)?(#.*)?$", script, re.M):
            self._groups[-1] = None
        return out.read_text()

    def follow(self, page, *headings):
        """Runs the commands of these sections as they are written."""
        return "".join(self(block) for heading in headings for block in blocks(page, heading))

    def stop_jobs(self):
        for number, group in enumerate(self._groups):
            if group:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(group, signal.SIGKILL)
                self._groups[number] = None
