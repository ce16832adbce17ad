"""A server for many small runs, and a run that a test can hold at one call and disturb there."""

import contextlib
import itertools
import json
import re
import shutil
import sys
import time
from pathlib import Path

from tests.support.server import Server
from tests.support.waiting import until

HERE = Path(__file__).parent
DIFFERS = "differs from its earlier launch"
SUSPEND = {"WINGBEAT_SUSPEND_AFTER": "1s"}
ENDED = {"SUCCEEDED", "FAILED", "ABORTED", "TIMED_OUT"}
PATIENCE = 150
"""Seconds after which a run counts as stuck."""
WITHOUT_THREADS = {"OPENBLAS_NUM_THREADS": "1", "JE_ARROW_MALLOC_CONF": "background_thread:false"}
"""A zygote with threads cannot fork."""
OPTIONS = (
    *("--isolation", "host"),
    # Held children and waiting parents use no CPU, and must not keep other runs waiting.
    *("--cpus", "64", "--memory", "256GiB"),
    # One zygote for all programs, instead of one that is learned for each.
    *("--no-auto-preload", "--preload", "numpy,pandas,pyarrow.parquet,pyarrow.dataset"),
    *("--pass-env", ",".join(WITHOUT_THREADS)),
)


class SharedServer(Server):
    """Runs the modules in `programs`, a copy of ./programs to which a test can add before its first run."""

    def __init__(self, root):
        super().__init__(root / "data", root / "home", *OPTIONS)
        self.env |= WITHOUT_THREADS
        self.root, self.programs = root, root / "programs"
        shutil.copytree(HERE / "programs", self.programs, ignore=shutil.ignore_patterns("__pycache__"))
        self._folders = itertools.count()

    def __enter__(self):
        self.up()
        self.reader  # noqa: B018  # Threads would each start one.
        return self

    def __exit__(self, *error):
        self.stop()

    def readback_command(self):
        return [sys.executable, str(HERE / "client.py"), str(self.data / "flyte.yaml"), str(self.programs)]

    def new_folder(self, name):
        folder = self.root / "runs" / f"{next(self._folders)}-{name}"
        folder.mkdir(parents=True)
        (folder / "ledger").touch()
        return folder

    @contextlib.contextmanager
    def stopped(self):
        """The client lives on."""
        self.wingbeat("stop")
        try:
            yield
        finally:
            self.up()


def reply(prompt):
    """The answer to a condition, which shows what it was given for."""
    return f"yes to {prompt}"


class Run:
    """Submits `task(folder)`. The call with the label `hold` does not end, or get its answer, before `release`."""

    def __init__(self, server, module, task, *, hold="", variables=None, folder=None, **options):
        self.server, self.task, self.hold = server, task, hold
        self.folder = folder or server.new_folder(f"{module}-{task}")
        self.details = None
        self._answered = set()
        if hold:
            (self.folder / f"{hold}.hold").touch()
        self.name = server.ask(
            "submit", module=module, task=task, folder=str(self.folder), variables=variables or {}, **options
        )

    # -- the ledger --------------------------------------------------------------------------------------------------

    def ledger(self):
        """Triples of event, label and detail; see programs/ledger.py."""
        return [tuple(json.loads(line)) for line in (self.folder / "ledger").read_text().split("\n")[:-1]]

    def noted(self, event, label):
        return [detail for *key, detail in self.ledger() if key == [event, label]]

    def note(self, event, label="", detail=""):
        with open(self.folder / "ledger", "a") as file:
            file.write(json.dumps([event, label, detail]) + "\n")

    def executions(self, label):
        return len(self.noted("start", label))

    # -- the server's view -------------------------------------------------------------------------------------------

    def events(self, action="a0"):
        return self.server.ask("events", run=self.name, action=action)

    def questions(self):
        return self.server.ask("questions", run=self.name)

    def reports(self, action="a0"):
        return [event for event in self.events(action) if DIFFERS in event]

    # -- driving -----------------------------------------------------------------------------------------------------

    def answer(self, question):
        try:
            self.server.ask("signal", run=self.name, action=question["id"], value=reply(question["prompt"]))
        except AssertionError:
            if not any(each["id"] == question["id"] and each["phase"] == "ABORTED" for each in self.questions()):
                raise
        else:
            self._answered.add((question["name"], question["prompt"]))
            self.note("start", question["name"], question["id"])

    def advance(self, done, what):
        """Answer conditions until `done()`. False if the run ends first."""
        next_look = time.monotonic()

        def step():
            nonlocal next_look
            if done():
                return "done"
            # The ledger is cheaper to poll than the server.
            ledger = self.ledger()
            asked = {label: prompt for event, label, prompt in ledger if event == "asking" and label != self.hold}
            due = time.monotonic() >= next_look
            if asked.items() - self._answered or (due and asked):
                for question in self.questions():
                    if question["phase"] == "PAUSED" and question["name"] != self.hold:
                        self.answer(question)
            if due:
                next_look = time.monotonic() + 1
                return "ended" if self.server.ask("phase", run=self.name) in ENDED else ""
            return ""

        def stuck():
            return f"{what() if callable(what) else what}; events: {self.events()[-2:]}; ledger: {self.ledger()[-4:]}"

        return until(step, PATIENCE, stuck, interval=0.1) == "done"

    def reach_hold(self):
        def held():
            if self.noted("asking", self.hold):
                return any((each["name"], each["phase"]) == (self.hold, "PAUSED") for each in self.questions())
            return self.noted("held", self.hold)

        return self.advance(held, f"the call {self.hold}")

    def is_suspended(self, action="a0"):
        return any(event.startswith("suspended: ") for event in self.events(action)[-1:])

    def why(self, action="a0"):
        return "".join(re.findall(r"(?m)^Why: (.*)", self.server.wingbeat("why", f"{self.name}/{action}").out))

    def reach_suspension(self, action="a0", *, or_refusal=False):
        def reached():
            time.sleep(1 if or_refusal else 0.3)
            return self.is_suspended(action) or (or_refusal and "not suspended: " in self.why(action))

        return self.advance(reached, lambda: f"a suspension; why: {self.why(action)}")

    def release(self):
        (self.folder / f"{self.hold}.hold").unlink(missing_ok=True)
        self.hold = ""

    def finish(self):
        self.release()
        self.advance(lambda: False, "the end of the run")
        self.details = self.server.details(self.name)
        return self

    @property
    def error(self):
        return self.details["root"]["error"] if self.details["phase"] != "SUCCEEDED" else None

    @property
    def result(self):
        assert self.details["phase"] == "SUCCEEDED", self.error
        return self.details["outputs"][0]
