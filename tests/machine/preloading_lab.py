"""A small environment with stand-ins for libraries, for the tests of preloading."""

import itertools
import json
import sysconfig
import venv

import msgspec
from machine_support import a0, ended, pack

from wingbeat.machine.system.processes import NO_TOKEN

LIBRARY = """import os
PID = int(os.readlink("/proc/self"))  # A trial import would object to os.getpid().
MODE, state = os.environ.get("MODE"), []
os.environ.setdefault("LIB", "on")
"""
PROGRAM = """
import json, os, sys, time
{top}
import flyte
env = flyte.TaskEnvironment(name="e")

@env.task
def show() -> None:
    networkx.state.append(1)
    assert networkx.state == [1] and os.environ["LIB"] == "on"
    print(json.dumps([networkx.MODE, "cold" if networkx.PID == os.getpid() else "warm"]))

@env.task
def wait() -> None:
    print(os.getppid())
    time.sleep(600)
"""


class Lab:
    def __init__(self, folders, root):
        venv.create(root / "venv", symlinks=True)
        (self.site,) = root.glob("venv/lib/*/site-packages")
        (self.site / "ours.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})")
        self.install("networkx", LIBRARY)
        self.folders, self.root, self.tokens = folders, root, (f"t{n}" for n in itertools.count())

    def install(self, name, text):
        (self.site / name).mkdir(exist_ok=True)
        (self.site / name / "__init__.py").write_text(text)

    def spec(self, top="import networkx", *, task="show", files=(), env=(), project="p", **fields):
        bundle = pack(self.root, {"tiny_tasks.py": PROGRAM.format(top=top), **dict(files)})
        spec = a0(self.folders, bundle, next(self.tokens), task, **dict(env))
        action = msgspec.structs.replace(spec.action, project=project)
        return msgspec.structs.replace(spec, interpreter=str(self.root / "venv/bin/python"), action=action, **fields)

    async def run(self, machine, times, *arguments, **options):
        """Per attempt: the library's MODE, and whether it was preloaded."""
        seen = []
        for _ in range(times):
            spec = self.spec(*arguments, **options)
            await machine.launch(spec)
            self.note = (await ended(machine, spec.token, 60)).imports
            lines = [line for line in self.folders.output(spec.token) if line.endswith(('"cold"]', '"warm"]'))]
            assert len(lines) == 1, self.folders.log(spec.token)
            seen.append("{} {}".format(*json.loads(lines[0])))
        return seen

    def zygotes(self):
        return sum(each.token.startswith(NO_TOKEN) for each in self.folders.processes())
