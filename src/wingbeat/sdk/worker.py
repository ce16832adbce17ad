"""Runs many actions of one reusable environment in one warm process, side by side if its policy says so.

Run by the environment's own interpreter, where Wingbeat is not installed: standard library, Python 3.10's syntax, and
the SDK's own interface for this (`flyte._internal.runtime.rusty`). The server talks to it through a Unix socket, or in
a pod through a port, one JSON object a line:

    -> run     token, argv (as of `a0`), base, identity, attempt, log, log_limit; number: of the log, if it has one
    -> cancel  token
    -> forget  tokens
    -> end     if it runs nothing
    <- hello   runs: every one that is not forgotten, as in its last event
    <- run     token, state (`running`, `ended`, `stuck`), started_at, ended_at, code, wrote

A token is run once, however often it is asked for, and never after its `cancel`. `stuck` answers a `cancel` that
cannot be done: a synchronous function runs in a thread, and no thread can be ended alone.

In a pod the first line of the server is a key, of which the pod knows the digest alone.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import datetime as dt
import functools
import hashlib
import hmac
import importlib
import importlib.util
import inspect
import io
import itertools
import json
import os
import shutil
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any

LINE = 3000
"""Longer lines are written in parts, so that each write to the pipe is whole (at most 4096 bytes)."""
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
KINDS = 1000
"""Of command lines that are remembered."""
THREAD_RUNNERS = ("run_sync_in_thread", "run_sync_with_loop")
"""The SDK's function that runs a synchronous task. 2.6.0 and older have the second name."""
NEEDS = (
    "flyte._bin.runtime:main(org,project,domain,run_name,name,raw_data_path,outputs_path,run_base_dir,version,"
    "image_cache,checkpoint_path,prev_checkpoint,inputs,run_start_time,tgz,pkl,dest,resolver,resolver_args)",
    "flyte._internal.runtime.rusty:create_controller(endpoint,insecure)",
    "flyte._internal.runtime.rusty:run_task(task,controller,org,project,domain,run_name,name,raw_data_path,output_path,"
    "run_base_dir,version,image_cache,checkpoint_path,prev_checkpoint,code_bundle,input_path,run_start_time)",
    "flyte._internal.runtime.rusty:download_load_pkl(destination,version,pkl)",
    "flyte._internal.runtime.rusty:download_tgz(destination,version,tgz)",
    "flyte._internal.runtime.rusty:load_task_from_code_bundle(resolver,resolver_args)",
    "flyte._internal.runtime.entrypoints:load_and_run_task(action,raw_data_path,output_path,run_base_dir,version,"
    "controller,resolver,resolver_args,code_bundle,input_path,run_start_time)",
    "flyte._internal.runtime.convert:convert_from_native_to_error(err)",
    "flyte._internal.runtime.convert:Error.recoverable",
    "flyte._internal.runtime.io:upload_error(err,output_prefix,recoverable)",
    "flyte._internal.controllers.remote:RemoteController.watch_for_errors",
    "flyte.models:TaskContext.attempt_number",
    "|".join(f"flyte._utils.asyncify:{name}" for name in THREAD_RUNNERS),
)
"""This file's row in the table of internals.py, which describes the notation."""

current: contextvars.ContextVar[Run | None] = contextvars.ContextVar("wingbeat_run", default=None)


class Run:
    """One action in this process."""

    def __init__(self, number: int, request: dict[str, Any]) -> None:
        self.number = number
        self.token: str = request["token"]
        self.request = request
        self.task: asyncio.Task[None] | None = None
        self.threaded = False
        """It runs a synchronous function now."""
        self.partial: dict[int, str] = {}
        """By stream: the beginning of a line that has not ended."""
        self.state: dict[str, Any] = {"token": self.token, "state": "running", "started_at": time.time()}


# --- output ----------------------------------------------------------------------------------------------------------


class Output:
    """Writes lines that the zygote sorts into the logs of actions; see `SharedLog` in machine/forkserver/output.py."""

    def __init__(self) -> None:
        self.mark = b"\x1e" + os.environ["WINGBEAT_TOKEN"].encode() + b" "
        self.lock = threading.Lock()

    def say(self, verb: str, run: Run, text: str = "") -> None:
        data = text.encode(errors="replace")
        while verb == "line" and len(data) > LINE:
            self.write(b"part %d %s" % (run.number, data[:LINE]))
            data = data[LINE:]
        self.write(verb.encode() + b" %d %s" % (run.number, data))

    def write(self, data: bytes) -> None:
        with self.lock:
            os.write(1, self.mark + data + b"\n")


class Stream(io.TextIOBase):
    """Stands for `sys.stdout` and `sys.stderr`: what an action prints goes to its own log."""

    def __init__(self, output: Output, number: int) -> None:
        self.output = output
        self.number = number
        self.buffer = Bytes(self)

    encoding = "utf-8"
    errors = "replace"

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self.number

    def isatty(self) -> bool:
        return False

    def reconfigure(self, **options: Any) -> None:
        """Takes what a text file takes; nothing here can be changed."""

    def write(self, text: str) -> int:
        run = current.get()
        if run is None:
            os.write(self.number, text.encode(errors="replace"))
            return len(text)
        *lines, rest = (run.partial.pop(self.number, "") + text).split("\n")
        for line in lines:
            self.output.say("line", run, line)
        if rest:
            run.partial[self.number] = rest
        return len(text)

    def flush(self) -> None:
        run = current.get()
        rest = run.partial.pop(self.number, "") if run is not None else ""
        if run is not None and rest:
            self.output.say("part", run, rest)


class Bytes(io.RawIOBase):
    def __init__(self, stream: Stream) -> None:
        self.stream = stream

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self.stream.write(bytes(data).decode(errors="replace"))
        return len(data)

    def flush(self) -> None:
        self.stream.flush()


# --- the SDK ---------------------------------------------------------------------------------------------------------


def missing_parameters(function: Any, names: list[str]) -> list[str]:
    if hasattr(function, "make_context"):  # A click command.
        return [name for name in names if all(option.name != name for option in function.params)]
    accepted = inspect.signature(function).parameters
    kinds = {parameter.kind for parameter in accepted.values()}
    if {inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD} <= kinds:
        return []  # A wrapper that forwards everything, such as one of our patches.
    return [name for name in names if name not in accepted]


def resolve(need: str) -> Any:
    """The object that one alternative of a need names. Raises LookupError."""
    name, _, parameters = need.removesuffix("!").removesuffix(")").partition("(")
    module, _, attribute = name.partition(":")
    dotted = f"{module}.{attribute}".rstrip(".")
    try:
        found: Any = functools.reduce(getattr, filter(None, attribute.split(".")), importlib.import_module(module))
        missing = missing_parameters(found, parameters.split(",")) if parameters else []
        actual = ",".join(inspect.signature(found).parameters) if need.endswith("!") else parameters
    except Exception as error:
        raise LookupError(f"{dotted} is not available ({type(error).__name__}: {error})") from error
    if missing:
        raise LookupError(f"{dotted} has no parameter {missing[0]!r}")
    if actual != parameters:
        raise LookupError(f"{dotted} takes ({actual}) instead of ({parameters})")
    return found


def unmet(needs: tuple[str, ...]) -> str:
    """Why the installed SDK does not meet the needs; empty if it does. internals.py shares this probe, which is here
    because pods get this file alone."""
    for need in needs:
        errors = []
        for alternative in need.split("|"):
            try:
                resolve(alternative)
                break
            except LookupError as error:
                errors.append(str(error))
        else:
            return errors[0]
    return ""


def follow_attempts() -> None:
    """The SDK reads the number of the attempt from the environment, which all actions here share."""
    context = importlib.import_module("flyte.models").TaskContext

    def attempt_number(self: Any) -> int:
        run = current.get()
        return int(run.request["attempt"]) - 1 if run else int(os.environ.get("FLYTE_ATTEMPT_NUMBER", "0"))

    context.attempt_number = property(attempt_number)


def repeat_names() -> None:
    """The SDK writes the name of an action into several messages that nobody sees, and takes long to make it."""
    action = importlib.import_module("flyte.models").ActionID
    if action.__hash__ is not None:
        action.__repr__ = functools.lru_cache(maxsize=1000)(action.__repr__)


def follow_threads() -> None:
    """Know which actions run a synchronous function: it cannot be cancelled."""
    module: Any = importlib.import_module("flyte._utils.asyncify")
    name = next(name for name in THREAD_RUNNERS if hasattr(module, name))
    original = getattr(module, name)

    async def run_sync_in_thread(*args: Any, **kwargs: Any) -> Any:
        run = current.get()
        if run is not None:
            run.threaded = True
        result = await original(*args, **kwargs)
        if run is not None:
            run.threaded = False
        return result

    setattr(module, name, run_sync_in_thread)


def start_time(text: str | None) -> dt.datetime:
    """As `a0` reads it: what is no time is the beginning of 1970, the same for all attempts."""
    with contextlib.suppress(ValueError, AttributeError):
        return dt.datetime.fromisoformat((text or "").strip().replace("Z", "+00:00")).astimezone(dt.timezone.utc)
    return dt.datetime(1970, 1, 1, tzinfo=dt.timezone.utc)


def notice_silence(writer: asyncio.StreamWriter) -> None:
    """Have a connection break within a minute or so when the other end, or what is between, is gone without a word."""
    connection = writer.get_extra_info("socket")
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (("KEEPIDLE", 30), ("KEEPINTVL", 10), ("KEEPCNT", 3), ("USER_TIMEOUT", 60_000)):
        option = getattr(socket, "TCP_" + name, None)
        if option is not None:
            connection.setsockopt(socket.IPPROTO_TCP, option, value)


class CommandLine:
    """Reads the command lines of actions as `a0` does.

    Its parser takes a third of what a trivial action costs here. The lines of one task differ in plain texts alone,
    such as the path of the inputs; so each kind of line is parsed once, and those texts are put into what came of it.
    """

    def __init__(self, command: Any) -> None:
        self.command = command
        self.options = {name: option.name for option in command.params for name in option.opts if option.nargs == 1}
        self.known: dict[tuple[str, ...], dict[str, Any]] = {}

    def read(self, argv: list[str]) -> dict[str, Any]:
        """The values by the names of the options. Raises what click does."""
        kind, texts = [], {}
        rest = iter(argv)
        for word in rest:
            kind.append(word)
            if word in self.options:
                texts[self.options[word]] = next(rest, "")
        given: dict[str, Any] | None = self.known.get(tuple(kind))
        if given is None:
            given = self.command.make_context("a0", list(argv)).params
            if any(given[name] != text for name, text in texts.items()) or len(self.known) >= KINDS:
                return given  # not all are plain texts
            self.known[tuple(kind)] = given
        return {**given, **texts}


class Worker:
    def __init__(self, path: str, concurrency: int) -> None:
        self.path = path
        """Of the socket; or the number of the port."""
        self.key = os.environ.get("WINGBEAT_WORKER_KEY", "") if path.isdigit() else ""
        self.forgotten: dict[str, None] = {}
        self.alone = concurrency == 1
        self.output = Output()
        self.runs: dict[str, Run] = {}
        self.numbers = itertools.count(1)
        self.clients: set[asyncio.StreamWriter] = set()
        self.tasks: dict[tuple[Any, ...], tuple[Any, Any]] = {}
        self.loading = asyncio.Lock()
        self.folder = os.getcwd()
        self.command = CommandLine(importlib.import_module("flyte._bin.runtime").main)
        self.rusty = importlib.import_module("flyte._internal.runtime.rusty")
        self.controller: Any = None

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
        """No pod stays for ever that nobody knows."""
        since = time.monotonic()
        while time.monotonic() - since < ALONE_SECONDS:
            await asyncio.sleep(ALONE_SECONDS / 100)
            if self.clients or self.busy:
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

    # - requests -

    def do_run(self, request: dict[str, Any]) -> None:
        run = self.runs.get(request["token"])
        if run is None:
            if request["token"] in self.forgotten:
                return  # a server that is out of date
            run = self.runs[request["token"]] = Run(request.get("number") or next(self.numbers), request)
            run.task = asyncio.get_running_loop().create_task(self.run(run))
        self.changed(run)

    def do_cancel(self, request: dict[str, Any]) -> None:
        run = self.runs.get(request["token"])
        if run is None:
            run = self.runs[request["token"]] = Run(0, request)
            run.state = {**run.state, "state": "ended", "ended_at": time.time(), "wrote": "nothing"}
        if run.task is None or run.state["state"] == "ended":
            self.changed(run)
            return
        if run.threaded:
            run.state["state"] = "stuck"
            self.changed(run)
        else:
            run.task.cancel()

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

    # - one action -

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
        if self.alone:
            with contextlib.suppress(OSError):
                os.chdir(self.folder)
        run.state = {**run.state, "state": "ended", "ended_at": time.time(), "code": code, "wrote": wrote}
        run.task = None
        self.changed(run)

    async def execute(self, request: dict[str, Any]) -> str:
        """Run it as `a0` does. Returns the names of the files that it has left, where that can be seen from here."""
        errors = importlib.import_module("flyte.errors")
        given = self.command.read([*request["identity"], *request["argv"][1:]])
        project, domain, org = given["project"], given["domain"], given["org"]
        try:
            found = await self.load(given)
            if found is None:
                return await self.fail_to_load(given)
            bundle, task = found
            await self.rusty.run_task(
                task=task,
                controller=self.controller,
                org=org,
                project=project,
                domain=domain,
                run_name=given["run_name"],
                name=given["name"],
                raw_data_path=given["raw_data_path"],
                output_path=given["outputs_path"],
                run_base_dir=given["run_base_dir"],
                version=given["version"],
                image_cache=given["image_cache"],
                checkpoint_path=given["checkpoint_path"],
                prev_checkpoint=given["prev_checkpoint"],
                code_bundle=bundle,
                input_path=given["inputs"],
                run_start_time=start_time(given["run_start_time"]),
            )
        except (errors.RuntimeSystemError, errors.RuntimeUserError) as error:
            convert = importlib.import_module("flyte._internal.runtime.convert")
            files = importlib.import_module("flyte._internal.runtime.io")
            said = convert.convert_from_native_to_error(error)
            await files.upload_error(said.err, given["outputs_path"], recoverable=said.recoverable)
        return written(given["outputs_path"])

    async def load(self, given: dict[str, Any]) -> tuple[Any, Any] | None:
        """The code bundle and the task, loaded once. None when it cannot be loaded."""
        key = (given["tgz"], given["pkl"], given["resolver"], *(given["resolver_args"] or ()))
        async with self.loading:
            if key not in self.tasks:
                bundle = None
                where = {"destination": given["dest"], "version": given["version"]}
                try:
                    if given["pkl"]:
                        bundle, task = await self.rusty.download_load_pkl(**where, pkl=given["pkl"])
                    else:
                        if given["tgz"]:
                            bundle = await self.rusty.download_tgz(**where, tgz=given["tgz"])
                        task = self.rusty.load_task_from_code_bundle(given["resolver"], list(given["resolver_args"]))
                except Exception:
                    return None
                self.tasks[key] = (bundle, task)
            return self.tasks[key]

    async def fail_to_load(self, given: dict[str, Any]) -> str:
        """Have the SDK say in its own words why the task cannot be loaded: it writes the error file."""
        models = importlib.import_module("flyte.models")
        entrypoints = importlib.import_module("flyte._internal.runtime.entrypoints")
        bundle = None
        if given["tgz"] or given["pkl"]:
            bundle = models.CodeBundle(
                tgz=given["tgz"], pkl=given["pkl"], destination=given["dest"], computed_version=given["version"]
            )
        with contextlib.suppress(Exception):
            await entrypoints.load_and_run_task(
                action=models.ActionID(**{n: given[n] for n in ("name", "run_name", "project", "domain", "org")}),
                raw_data_path=models.RawDataPath(path=given["raw_data_path"]),
                output_path=given["outputs_path"],
                run_base_dir=given["run_base_dir"],
                version=given["version"],
                controller=self.controller,
                resolver=given["resolver"],
                resolver_args=list(given["resolver_args"]),
                code_bundle=bundle,
                input_path=given["inputs"],
                run_start_time=start_time(given["run_start_time"]),
            )
        return written(given["outputs_path"])


def written(prefix: str) -> str:
    """`error` or `outputs`, and `+report`; empty where the storage is no folder."""
    if not prefix.startswith("/"):
        return ""
    for name in ("error", "outputs"):
        if os.path.exists(f"{prefix}/{name}.pb"):
            return name + ("+report" if os.path.exists(f"{prefix}/report.html") else "")
    return "nothing"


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
        spec = importlib.util.spec_from_file_location("_wingbeat_adapter", adapter)
        assert spec is not None and spec.loader is not None
        module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        why_not = module.install()
        if why_not:
            print(f"wingbeat: {adapter}: {why_not}", file=sys.stderr)
    follow_attempts()
    follow_threads()
    repeat_names()
    sys.path.insert(0, ".")

    async def serve() -> int:
        worker = Worker(path, int(concurrency))
        sys.stdout, sys.stderr = Stream(worker.output, 1), Stream(worker.output, 2)
        return await worker.serve(ready)

    # Threads of user code may never end; nothing here waits for them.
    code = asyncio.run(serve())
    os._exit(code)


if __name__ == "__main__":
    del sys.path[0]  # the folder of this file: no module of it may shadow one of the task's
    main(sys.argv[1:])
