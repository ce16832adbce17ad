"""Runs generated programs on one server, each once uninterrupted and once with its disturbance."""

import concurrent.futures
import os
import signal
import traceback

from .driver import DIFFERS, ENDED, SUSPEND, Run, SharedServer
from .oracle import Observed, violations

RUNS_AT_A_TIME = 4


class Trial:
    """One program's two runs. `problems` is empty if it has passed."""

    def __init__(self, server, program):
        self.server, self.program = server, program
        self.problems, self.reported = [], False
        self._plain = self._run = None
        self._finished = frozenset()

    def begin(self):
        """All of it, except that a trial with a stop ends at its held call."""
        program = self.program
        self._plain = self._observe(Run(self.server, program.module, "main").finish())
        if self._plain.error:
            self.problems = violations(program, self._plain, None)
            return
        variables = SUSPEND if program.disturbance == "suspension" else {}
        run = self._run = Run(self.server, program.module, "main", hold=program.point.label, variables=variables)
        if run.reach_hold():
            self._finished = frozenset(each["id"] for each in self.server.actions(run.name) if each["phase"] in ENDED)
            if program.disturbance == "stop":
                return
            victim = run.noted("launch", program.victim)[-1]
            if program.disturbance == "kill":
                os.kill(victim["pid"], signal.SIGKILL)
            elif program.disturbance == "suspension":
                run.reach_suspension(victim["action"])
        self.end()

    @property
    def awaits_stop(self):
        return not self.problems and self._run.details is None

    def while_stopped(self):
        self._run.note("stopped")
        if self.program.release_early:
            self._run.release()

    def end(self):
        run, program = self._run, self.program
        if program.disturbance in ("kill", "stop") and not program.release_early:
            run.advance(lambda: len(run.noted("launch", program.victim)) > 1, "the relaunch")
        observed = self._observe(run.finish())
        self.reported = bool(observed.error) or any(observed.reports.values())
        self.problems = violations(program, self._plain, observed)

    def _observe(self, run):
        ledger, reports = run.ledger(), {}
        for event, label, detail in ledger:
            if event == "launch":
                attempts = run.details["actions"][detail["action"]]["each"]
                reports[label] = [reason for each in attempts for reason in each["reasons"] if DIFFERS in reason]
        return Observed(ledger, None if run.error else run.result, run.error, reports, self._finished)

    def attempt(self, step):
        """A run that is stuck fails its own trial only."""
        try:
            step(self)
        except Exception as error:
            self.problems = [str(error) if isinstance(error, AssertionError) else traceback.format_exc()]
        if self.problems and self._run:
            self.problems.append(f"(run {self._run.name}, ledger in {self._run.folder})")

    def __str__(self):
        return "\n".join([f"seed {self.program.seed}: {self.program.plan}", *self.problems, "", self.program.source])


def run_batch(programs, folder):
    """Returns their trials. They share a server in `folder`, and one stop."""
    server = SharedServer(folder)
    for program in programs:
        (server.programs / f"{program.module}.py").write_text(program.source)
    trials = [Trial(server, program) for program in programs]
    with server, concurrent.futures.ThreadPoolExecutor(RUNS_AT_A_TIME) as pool:
        list(pool.map(lambda trial: trial.attempt(Trial.begin), trials))
        if held := [trial for trial in trials if trial.awaits_stop]:
            with server.stopped():
                for trial in held:
                    trial.while_stopped()
            list(pool.map(lambda trial: trial.attempt(Trial.end), held))
    return trials
