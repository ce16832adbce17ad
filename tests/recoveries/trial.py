"""Runs a generated program on a real server, changes something, and compares its recovery with a fresh run."""

import json
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait

from .generator import Program
from .patterns import PATTERNS


class Trial:
    def __init__(self, server, folder, seed):
        self._server, self._program, self._runs = server, Program(seed), 0
        self._project, self._outside, self._library = (folder / name for name in ("project", "outside", "library"))
        for each in (self._project, self._outside, self._library):
            each.mkdir(parents=True)

    def play(self):
        """Counts what happened. Raises AssertionError for a difference of which the plan did not warn."""
        program, counts = self._program, Counter()
        for kind in filter(program.uses, ("deployment", "secret", "unbundled file")):
            self._apply(kind)
        earlier = self._run()
        assert "list index" in earlier["error"] if program.fails else earlier["outputs"], earlier
        for _ in range(program.recoveries):
            kind, step = program.change()
            self._apply(kind)
            recovered, fresh = self._run("--recover", earlier["run"]), self._run()
            assert fresh["outputs"], fresh
            counts[kind] += 1
            if recovered["outputs"] != fresh["outputs"]:
                story = self._server.wingbeat("why", recovered["run"]).out
                warned = recovered["outputs"] and self._was_warned(recovered, fresh)
                assert warned, f"{kind} for {step!r} in {program.steps}: a fresh run gives {fresh['outputs']}\n{story}"
                return counts + Counter(warned=1)
            phases = [each["phase"] for each in self._server.actions(recovered["run"]) if each["id"] != "a0"]
            counts.update(calls=len(phases), reused=phases.count("RECOVERED"))
            earlier = recovered
        return counts

    def _apply(self, kind):
        """The changes outside the program's source and inputs."""
        program, server = self._program, self._server
        if kind == "deployment":
            (self._library / "library.py").write_text(program.library())
            server.flyte("deploy", "library.py", "env", cwd=self._library)
        elif kind == "secret":
            if program.secret > 1:
                server.flyte("delete", "secret", program.names["secret"])
            server.flyte("create", "secret", program.names["secret"], "--value", "a password" * program.secret)
        elif kind == "unbundled file":
            (package := self._project / program.names["package"]).mkdir(exist_ok=True)
            (package / "__init__.py").write_text("")
            (package / "rules.py").write_text(f"RATE = {10**program.unbundled}\n")
        elif kind == "lost files":
            folders = list((server.data / "storage" / "raw").rglob(f"seed{program.seed}-*"))
            files = [file for each in folders for file in each.rglob("*") if file.is_file()]
            assert files, folders
            for file in files:
                file.unlink()

    def _command(self, *options):
        (self._project / "pipe.py").write_text(self._program.source(self._project, self._outside))
        arguments = ("--data-dir", self._server.data, *options, "pipe.py", "main", "--scale", str(self._program.scale))
        return self._server.run("wingbeat", "run", *arguments, cwd=self._project, check=False, timeout=600)

    def _was_warned(self, recovered, fresh):
        """Whether the plan named the cause in the first step that differs."""
        pairs = zip(recovered["outputs"]["o0"], fresh["outputs"]["o0"], strict=True)
        n = next(n for n, (ours, theirs) in enumerate(pairs) if ours != theirs)
        expected = PATTERNS[self._program.steps[n]].warning.replace("$n", str(n))
        return expected and any(re.search(expected, each) for each in recovered["plan"]["warnings"])

    def _run(self, *options):
        self._runs += 1
        name, dashboard = f"seed{self._program.seed}-{self._runs}", self._outside / "dashboard"
        dashboard.unlink(missing_ok=True)
        with ThreadPoolExecutor(1) as thread:
            command = thread.submit(self._command, "--json", "--name", name, *options)
            while wait([command], 0.2).not_done:
                for action in self._server.actions(name) if dashboard.exists() else ():
                    if action["phase"] == "PAUSED":
                        self._server.ask("signal", run=name, action=action["id"], value=int(dashboard.read_text()))
        assert command.result().out, command.result().text
        return json.loads(command.result().out)
