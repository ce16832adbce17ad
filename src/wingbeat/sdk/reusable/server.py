"""The worker's server: runs many actions of one reusable environment, concurrently if its policy allows.

Wingbeat connects through a Unix socket, or a port in a pod, and sends one JSON object per line:

    -> run     token, argv (as of `a0`), base, identity, attempt, log, log_limit, replay, hold;
               number: of the log, if any; unless_stale
    -> start   token
    -> cancel  token
    -> forget  tokens
    -> end     if it runs nothing
    <- hello   runs: every one that is not forgotten, as in its last event
    <- run     token, state (`running`, `ended`, `stuck`), started_at, ended_at, code, wrote, held, free, stale

A token is run once, however often it is asked for, and never after its `cancel`. `stuck` answers a `cancel` for
which the worker must be terminated: the task handles SIGTERM itself, or it is a `def` task and has cleaned up.

With `hold`, an action reports `held` once its task is loaded, and its code waits for `start`. The server applies a rate
that way. Workers outlive an upgrade, so `start` is sent only in response to `held`.

With `unless_stale`, an action of another run than the last ends at once as `stale`, without having run, if a package or
an outside module has changed since this process imported it.

In a pod the first line of the server is a key, of which the pod knows the digest alone.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import hmac
import itertools
import json
import os
import runpy
import shutil
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any

from ..filesystem.free_space import FreeSpace
from ..needs import unmet
from ..replay.debugger import PROCESS
from ..replay.hooks import enable as enable_replay
from ..replay.hooks import install as install_hooks
from ..runtime.bucket_proxy import install_in_pod as install_bucket_proxy
from ..runtime.imports import IMPORTS
from ..runtime.masking import mask_prints
from ..runtime.output_masking import install as mask_output
from ..runtime.ports import notice_silence as notice_silence
from ..runtime.termination import SIGTERM
from .execution import NEEDS, TaskRunner, follow_attempts, separate_conditions
from .output import Output, Run, Stream, current

CONTROLLER_LOST = 75
"""Exit code when the SDK's connection to the server is beyond repair."""
UNABLE = 76
"""Exit code where this environment can run no reusable environments at all."""
ALONE_SECONDS = 600.0
"""In a pod: without a server for so long, and with nothing to run, it ends by itself."""
KEY_BYTES = 65
"""Of the line with the key."""
KEY_SECONDS = 10.0
REMEMBERED = 10_000
"""Tokens that are known to have run, after the server has forgotten them."""


def memory_kills() -> int:
    """In a container: how many of its processes the kernel has killed at its memory limit."""
    for name in ("memory/memory.oom_control", "memory.events"):
        with contextlib.suppress(OSError, KeyError, ValueError), open(f"/sys/fs/cgroup/{name}") as file:
            return int(dict(line.split() for line in file)["oom_kill"])
    return 0


class Worker(TaskRunner):
    def __init__(self, path: str, concurrency: int) -> None:
        super().__init__()
        self.folder = os.getcwd()
        self.path = path
        """Of the socket; or the number of the port."""
        self.key = os.environ.get("WINGBEAT_WORKER_KEY", "") if path.isdigit() else ""
        self.memory_kills = memory_kills() if self.key else 0
        self.disk = os.environ.get("_WINGBEAT_STORAGE") or self.folder
        """A folder on the disk that holds the actions' results, or else their own files."""
        self.free_space = FreeSpace()
        self.sampling: asyncio.TimerHandle | None = None
        self.forgotten: dict[str, None] = {}
        self.alone = concurrency == 1
        self.output = Output()
        self.runs: dict[str, Run] = {}
        self.numbers = itertools.count(1)
        self.clients: set[asyncio.StreamWriter] = set()
        self.last_run = ""
        self.started_stale = IMPORTS.is_stale()
        """Then a successor might be no better."""

    async def serve(self, ready: Callable[[], None]) -> int:
        """Until the SDK's connection is lost for good; the server ends this process otherwise."""
        insecure = os.environ.get("_U_INSECURE") != "false"
        self.controller = await self.rusty.create_controller(endpoint=os.environ["_U_EP_OVERRIDE"], insecure=insecure)
        if self.path.isdigit():
            host = os.environ["WINGBEAT_WORKER_HOST"]
            server = await asyncio.start_server(self.client, host, int(self.path), limit=1 << 26)
            ending = asyncio.get_running_loop().create_task(self.end_alone())
        else:
            ending = None
            temporary = f"{self.path}.{os.getpid()}"
            server = await asyncio.start_unix_server(self.client, temporary, limit=1 << 26)
            os.chmod(temporary, 0o600)
            os.replace(temporary, self.path)
        ready()
        try:
            await self.controller.watch_for_errors()
        except Exception:
            traceback.print_exc()
        if ending is not None:
            ending.cancel()
        server.close()
        return CONTROLLER_LOST

    async def end_alone(self) -> None:
        """Exit once no server has been connected, and no task's code has run, for `ALONE_SECONDS`."""
        since = time.monotonic()
        while time.monotonic() - since < ALONE_SECONDS:
            await asyncio.sleep(ALONE_SECONDS / 100)
            if self.clients or any(run.task is not None and run.may_start is None for run in self.runs.values()):
                since = time.monotonic()
        os._exit(0)

    @property
    def busy(self) -> bool:
        return any(run.task is not None for run in self.runs.values())

    async def client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.key:
            notice_silence(writer)
            if not await self.knows(reader):
                writer.close()
                return
        self.clients.add(writer)
        self.tell(writer, {"event": "hello", "runs": [run.state for run in self.runs.values()]})
        try:
            while line := await reader.readline():
                request = json.loads(line)
                getattr(self, "do_" + request["op"])(request)
        except (OSError, ValueError):
            pass
        finally:
            self.clients.discard(writer)
            writer.close()

    async def knows(self, reader: asyncio.StreamReader) -> bool:
        """Whether the other end shows the key. Who does not gets little time and memory."""
        try:
            shown = await asyncio.wait_for(reader.readexactly(KEY_BYTES), KEY_SECONDS)
        except (OSError, EOFError, asyncio.TimeoutError):
            return False
        return hmac.compare_digest(hashlib.sha256(shown.strip()).hexdigest(), self.key)

    def tell(self, writer: asyncio.StreamWriter, message: dict[str, Any]) -> None:
        with contextlib.suppress(OSError, RuntimeError):
            writer.write(json.dumps(message).encode() + b"\n")

    def changed(self, run: Run) -> None:
        for writer in list(self.clients):
            self.tell(writer, {"event": "run", **run.state})

    def do_run(self, request: dict[str, Any]) -> None:
        run = self.runs.get(request["token"])
        if run is None:
            if request["token"] in self.forgotten:
                return  # a server that is out of date
            run = self.runs[request["token"]] = Run(request.get("number") or next(self.numbers), request)
            if request.get("unless_stale") and self.is_stale_for(request["env"]["RUN_NAME"]):
                run.state.update(state="ended", ended_at=time.time(), stale=True)
            else:
                run.task = asyncio.get_running_loop().create_task(self.run(run))
                if self.sampling is None:
                    self.sample_disk()
        self.changed(run)

    def is_stale_for(self, run_name: str) -> bool:
        if run_name != self.last_run and (PROCESS.is_debugged or (not self.started_stale and IMPORTS.is_stale())):
            return True
        self.last_run = run_name
        return False

    def sample_disk(self) -> None:
        """Every second, while actions run."""
        self.free_space.sample(self.disk)
        self.sampling = asyncio.get_running_loop().call_later(1.0, self.sample_disk) if self.busy else None

    async def on_loaded(self) -> None:
        run = current.get()
        if run is None or not run.request.get("hold"):
            return
        run.may_start, run.state["held"] = asyncio.Event(), True
        self.changed(run)
        try:
            await run.may_start.wait()
        finally:
            run.may_start, run.state["held"] = None, False

    def do_start(self, request: dict[str, Any]) -> None:
        run = self.runs.get(request["token"])
        if run is not None and run.may_start is not None:
            run.may_start.set()

    def do_cancel(self, request: dict[str, Any]) -> None:
        run = self.runs.get(request["token"])
        if run is None:
            run = self.runs[request["token"]] = Run(0, request)
            run.state = {**run.state, "state": "ended", "ended_at": time.time(), "wrote": "nothing"}
        if run.task is None or run.state["state"] == "ended":
            self.changed(run)
            return
        execution = SIGTERM.executions.get(run.output_path)
        if execution is None:
            run.task.cancel()
        elif SIGTERM.is_handled_by(execution):
            run.state["state"] = "stuck"
            self.changed(run)
        else:
            run.cancelled = execution
            execution.cancel()

    def do_forget(self, request: dict[str, Any]) -> None:
        for token in request["tokens"]:
            run = self.runs.get(token)
            if run is not None and run.state["state"] == "ended":
                del self.runs[token]
                self.forgotten[token] = None
        while len(self.forgotten) > REMEMBERED:
            del self.forgotten[next(iter(self.forgotten))]

    def do_end(self, request: dict[str, Any]) -> None:
        if not self.busy:
            os._exit(0)

    async def run(self, run: Run) -> None:
        current.set(run)
        request = run.request
        self.output.write(b"open %d %d %s" % (run.number, request["log_limit"], os.fsencode(request["log"])))
        self.output.say("note", run, f"attempt {request['attempt']} started, in the reused process {os.getpid()}")
        if self.alone:
            # What its code may read there is that of the one action that runs.
            os.environ.update(request["env"])
        code, wrote = 1, ""
        try:
            enable_replay(request.get("replay", ""))
            wrote = await self.execute(request)
            code = 0
        except asyncio.CancelledError:
            self.output.say("note", run, "cancelled")
        except SystemExit as error:
            code = error.code if isinstance(error.code, int) else int(error.code is not None)
        except BaseException:
            traceback.print_exc()
        for stream in (sys.stdout, sys.stderr):
            stream.flush()
        self.output.say("close", run)
        if self.key and memory_kills() > self.memory_kills:
            os._exit(137)  # A pod's status shows the kill of a subprocess only once its container has ended.
        if SIGTERM.received:  # Only the worker's final status says why, so its actions end with it.
            run.task = None
            if SIGTERM.has_cleaned_up or not self.busy:
                SIGTERM.exit()
            return
        if run.cancelled is not None and run.cancelled.synchronous:  # It may have left anything half done.
            run.state["state"] = "stuck"
            run.task = None
            self.changed(run)
            return
        if self.alone:
            with contextlib.suppress(OSError):
                os.chdir(self.folder)
        run.state = {**run.state, "state": "ended", "ended_at": time.time(), "code": code, "wrote": wrote}
        if not wrote.startswith("outputs"):
            run.state["free"] = self.free_space.least(self.disk, run.state["started_at"])
        run.task = None
        self.changed(run)


def use_interpreter_of_a0() -> None:
    """The `python3` of an image need not be the one that tasks run in. Returns where there is no other."""
    found = shutil.which("a0")
    if found is None or "WINGBEAT_TRIED" in os.environ:
        return
    with open(found, "rb") as script:
        first = os.fsdecode(script.readline()).strip()
    if first.startswith("#!/") and " " not in first and "python" in first:
        os.environ["WINGBEAT_TRIED"] = "1"
        os.execv(first[2:], [first[2:], *sys.orig_argv[1:]])


def main(argv: list[str], ready: Callable[[], None] = lambda: None) -> None:
    """`argv`: the path of the socket or the number of the port, the policy's concurrency, and the file that adapts the
    SDK, if any."""
    path, concurrency, *adapters = argv
    if problem := unmet(NEEDS):
        if path.isdigit():
            use_interpreter_of_a0()
        print(
            f"wingbeat: this version of flyte cannot run reusable environments: {problem}. Install the server's "
            "version of flyte in the image, or remove `reusable` from the environment",
            file=sys.stderr,
        )
        sys.exit(UNABLE)
    for adapter in adapters:
        if why_not := runpy.run_path(adapter)["install"]():
            print(f"wingbeat: {adapter}: {why_not}", file=sys.stderr)
    if path.isdigit():
        mask_prints()
        install_bucket_proxy()
    install_hooks()
    follow_attempts()
    separate_conditions()
    sys.path.insert(0, ".")

    async def serve() -> int:
        worker = Worker(path, int(concurrency))
        sys.stdout, sys.stderr = Stream(worker.output, 1), Stream(worker.output, 2)
        if path.isdigit():
            mask_prints()
        return await worker.serve(ready)

    # Threads of user code may never end; nothing here waits for them.
    code = asyncio.run(serve())
    os._exit(code)


if __name__ == "__main__":  # in a pod
    mask_output()
    del sys.path[0]
    main(sys.argv[1:])
