"""What runs in a child of the zygote, from the fork to the task's entry point."""

from __future__ import annotations

import base64
import codecs
import contextlib
import errno
import functools
import importlib
import io
import json
import locale
import os
import resource
import signal
import socket
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Collection
from typing import Any, NoReturn, Protocol

from ...sdk.modules import PROGRAMS
from ...sdk.runtime import ports, unobserved
from ...sdk.runtime.bucket_proxy import PROXY_VARIABLE
from ...sdk.runtime.masking import SOURCES_VARIABLE
from ..observation import launch as observation
from ..system import host, mount_namespace, port_guard
from ..system import redirect as redirecting
from . import libraries
from .import_timer import ImportTimer
from .loading import LoadWatcher
from .monitor import Child
from .recording import Recorder
from .reimports import Preloaded
from .sdk import Sdk, load
from .shutdown import Shutdown
from .startup import WORK_VARIABLE, relocate_image_paths
from .verifying import EditVerifier, Verifier, top_level_modules

SCRIPT = "+script"
"""As the first word of a command: the next one is a Python file of Wingbeat's, whose `main(arguments, ready)` is run in
a process that has the SDK. It serves many actions, and its output is sorted into their logs."""
SECRETS_FOLDER = "/etc/flyte/secrets"
TOKEN_VARIABLE = b"WINGBEAT_TOKEN="
TOKEN_ROOM = 160
"""Bytes that the server reserves in our own environment for the token of each forked child."""
SDK_PROGRAMS = {**PROGRAMS, SCRIPT: ""}
"""What runs in a fork of the preloaded SDK: tasks and apps."""
# Read once, by native code, when the interpreter or the allocator starts: a fork cannot follow a change of these.
START_VARIABLES = ("LD_", "PYTHON", "MALLOC_", "GLIBC_TUNABLES")
FOLLOWED_VARIABLES = (
    *("PYTHONUNBUFFERED", "PYTHONPATH", "PYTHONIOENCODING", "PYTHONDONTWRITEBYTECODE", "HOME", "PATH", "TMPDIR", "TZ"),
    *("FSSPEC_CONFIG_DIR", "LOG_LEVEL", "USER_LOG_LEVEL", "LOG_FORMAT", "LC_ALL", "LC_CTYPE", "LANG"),
    *(SOURCES_VARIABLE, PROXY_VARIABLE),
)
"""A fork applies these again, in `run_sdk` or when the SDK initializes."""
LOCALE_VARIABLES = ("LC_ALL", "LC_CTYPE", "LANG")


def start_time(pid: int) -> int:
    """When `pid` started, in clock ticks since boot; with the pid it names a process for good."""
    found = host.stat(pid)
    if found is None:
        raise ProcessLookupError(errno.ESRCH, f"there is no process {pid}")
    return found.start


class Environment:
    """Where our own environment lies in memory, so that a forked child can carry its token there.

    `/proc/<pid>/environ` shows the block that `exec` made. A fork shares it, so without this a forked child, and
    what it forks and sends away, could not be told apart by their tokens."""

    def __init__(self) -> None:
        self.address = 0
        with contextlib.suppress(OSError, ValueError, IndexError), open("/proc/self/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
            start, end = int(fields[47]), int(fields[48])
            with open("/proc/self/mem", "rb", buffering=0) as memory:
                memory.seek(start)
                block = memory.read(end - start)
            at = block.find(b"\0" + TOKEN_VARIABLE + b"#" * TOKEN_ROOM)
            if at >= 0 or block.startswith(TOKEN_VARIABLE):
                self.address = start + at + 1 + len(TOKEN_VARIABLE)

    def carry(self, token: str) -> None:
        if self.address:
            with contextlib.suppress(OSError), open("/proc/self/mem", "r+b", buffering=0) as memory:
                memory.seek(self.address)
                memory.write(token.encode()[:TOKEN_ROOM].ljust(TOKEN_ROOM, b"\0"))


class Supervising(Protocol):
    """What a child takes over from the process that supervises it, or must get rid of."""

    children: dict[str, Child]
    clients: dict[socket.socket, tuple[bytearray, bytearray]]
    environment: Environment


class Loaded(Protocol):
    """What a child inherits from the process that has loaded its environment."""

    configuration: dict[str, Any]
    adapter: Any
    sdk: Sdk | None
    preloaded: Preloaded | None
    shutdown: Shutdown
    set_at_startup: dict[str, str]


class Parent(Supervising, Loaded, Protocol):
    files: tuple[int, int]


def needs_fresh_interpreter(env: dict[str, str], read_at_import: Collection[str] = ()) -> str:
    """The first variable that only a new interpreter would follow, or an empty string."""
    for name in sorted(env):
        if (
            (name.startswith(START_VARIABLES) or name in read_at_import)
            and name not in FOLLOWED_VARIABLES
            and env.get(name) != os.environ.get(name)
        ):
            return name
    if env.get("PYTHONUNBUFFERED") in ("", "0"):
        return "PYTHONUNBUFFERED"
    name = next((name for name in LOCALE_VARIABLES if env.get(name)), "")
    if name and env[name] != os.environ.get(name) and not is_utf8_locale(env[name]):
        return name
    if env.get("PYTHONPATH") != os.environ.get("PYTHONPATH"):
        found = top_level_modules(entry for entry in env.get("PYTHONPATH", "").split(os.pathsep) if entry[:1] == "/")
        if any(name in sys.modules or name == "sitecustomize" for name in found):
            return "PYTHONPATH"
    return ""


def is_utf8_locale(name: str) -> bool:
    before = locale.setlocale(locale.LC_CTYPE)
    try:
        locale.setlocale(locale.LC_CTYPE, name)
        return locale.nl_langinfo(locale.CODESET) == "UTF-8"
    except locale.Error:
        return False
    finally:
        locale.setlocale(locale.LC_CTYPE, before)


def reopen_stderr() -> None:
    """In the zygote, before anything keeps a reference to the stream. A stream remembers whether it can seek: ours is
    a file and a child's is a pipe, where `reconfigure` would then fail. So open it on our stdout, which is a pipe."""
    log = os.dup(2)
    os.dup2(1, 2)
    raw = io.FileIO(2, "wb", closefd=False)
    raw.name = "<stderr>"
    stream: Any = io.TextIOWrapper(raw, sys.stderr.encoding, "backslashreplace", "\n", write_through=True)
    stream.mode = "w"
    vars(sys).update(stderr=stream, __stderr__=stream)
    os.dup2(log, 2)
    os.close(log)


def claim(folder: str) -> bool:
    """Take the one start that this launch has. False when it was taken before."""
    pid = os.getpid()
    temporary = os.path.join(folder, f"start.{pid}")
    with open(temporary, "w") as file:
        json.dump({"pid": pid, "start": start_time(pid), "at": time.time()}, file)
    try:
        os.link(temporary, os.path.join(folder, "start.json"))
    except FileExistsError:
        return False
    finally:
        os.unlink(temporary)
    return True


def run_child(
    zygote: Parent,
    request: dict[str, Any],
    argv: list[str],
    is_sdk: bool,
    fresh: bool,
    output: int,
    ready: int,
    redirect: socket.socket | None,
) -> None:
    """Never returns."""

    def run() -> int:
        keep = {ready, *(zygote.preloaded.descriptors if zygote.preloaded else ())}
        detach(zygote, request, output, {*keep, redirect.fileno()} if redirect else keep)
        resource.setrlimit(resource.RLIMIT_NOFILE, zygote.files)
        host.prefer_for_oom_kill()
        for path in request["cgroups"]:
            with open(path, "w") as file:
                file.write("0")
        work = os.path.join(request["folder"], "work")
        os.makedirs(work, mode=0o700, exist_ok=True)
        os.chdir(work)
        if not claim(request["folder"]):
            return 0
        if request.get("secret_files") or request.get("view") or request.get("hide"):
            files = {name: base64.b64decode(content) for name, content in request["secret_files"].items()}
            mount_namespace.enter(
                os.path.join(request["folder"], "view"),
                files=(SECRETS_FOLDER, files) if files else None,
                folders=request["view"],
            )
            if request.get("hide"):
                mount_namespace.hide(**request["hide"])
        if redirect is not None and request.get("observed"):
            if observation.enter(redirect):
                request["env"][unobserved.OBSERVED_VARIABLE] = "1"
        elif redirect is not None and request.get("guarded"):
            if not enter_redirect(functools.partial(redirecting.enter, guarded=True), redirect):
                raise OSError("the app's ports cannot be restricted to this user")
        elif redirect is not None and request.get("private_ports") and not request.get("ports"):
            if not enter_redirect(port_guard.enter, redirect):
                raise OSError("the task's ports cannot be restricted to this user")
        elif redirect is not None and not enter_redirect(redirecting.enter, redirect) and is_sdk and not fresh:
            redirecting.within_python({int(port): given for port, given in request["ports"].items()})
        if host.LINUX:
            ports.install()
        return run_program(zygote, {**request, "argv": argv}, is_sdk and not fresh, ready)

    exit_after(run)


def exit_after(function: Callable[[], int]) -> NoReturn:
    """End a forked process with the function's result, without unwinding into its parent's code."""
    code = 70
    try:
        code = function()
    except BaseException:
        traceback.print_exc()
    finally:
        with contextlib.suppress(BaseException):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code)


def reset_signals() -> None:
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    host.block_signals(())


def close_descriptors(keep: set[int]) -> None:
    for descriptor in host.open_descriptors():
        if descriptor > 2 and descriptor not in keep:
            with contextlib.suppress(OSError):
                os.close(descriptor)


def detach(zygote: Supervising, request: dict[str, Any], output: int, keep: set[int]) -> None:
    """Become the first process of a launch, with nothing of other launches and only the descriptors in `keep`."""
    reset_signals()
    os.setsid()
    os.dup2(output, 1)
    os.dup2(output, 2)
    close_descriptors(keep)
    for other in zygote.children.values():
        other.log.masker.erase()
    for received, _ in zygote.clients.values():
        received[:] = bytes(len(received))  # requests of other launches
    zygote.environment.carry(request["token"])
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def run_program(zygote: Loaded, request: dict[str, Any], forked: bool, ready: int) -> int:
    """Run the launch's command: in the loaded SDK if `forked`, otherwise by executing it."""
    if hasattr(zygote.adapter, "extend_to_children"):
        zygote.adapter.extend_to_children(request["env"])
    if "WINGBEAT_IMAGE_ROOT" in request["env"]:
        request["env"][WORK_VARIABLE] = os.getcwd()
    if not forked or zygote.sdk is None:
        return run_fresh(zygote, request)
    watcher, require = watcher_for(zygote, request, ready), getattr(zygote.adapter, "require", None)
    timer = ImportTimer(ready) if os.path.basename(request["argv"][0]) == "a0" else None
    code = run_sdk(zygote.sdk, list(request["argv"]), request["env"] | zygote.set_at_startup, ready, watcher, require)
    if timer is not None:
        timer.report()
    zygote.shutdown.run(code)
    return code


def run_fresh(zygote: Loaded, request: dict[str, Any]) -> int:
    """Replace this process with the command. Returns only if that fails."""
    argv = request["argv"]
    if argv[0] == SCRIPT:
        argv = [request["interpreter"], *argv[1:]]
    elif (program := os.path.basename(argv[0])) in SDK_PROGRAMS:
        script = os.path.join(os.path.dirname(request["interpreter"]), program)
        there = [script] if os.path.exists(script) else ["-m", SDK_PROGRAMS[program], program]
        if zygote.configuration["adapter"]:
            options = ["--optimize"] if request.get("optimize") and program == "a0" else []
            there = [zygote.configuration["adapter"], *options, program]
        argv = [request["interpreter"], *there, *argv[1:]]
    # What an interpreter ignores for itself, a command of another kind must not inherit as ignored.
    for number in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
        with contextlib.suppress(ValueError):  # not the main thread
            signal.signal(number, signal.SIG_DFL)
    return execute(argv, request["env"])


def watcher_for(zygote: Loaded, request: dict[str, Any], ready: int) -> LoadWatcher | None:
    work = os.getcwd()

    def restart() -> None:
        os.chdir(work)
        os._exit(run_fresh(zygote, request))

    def record_afresh(pipe: int) -> None:
        """See `RecordingLaunch` in runtime.py. The variables may be secret, so they stay out of the command line."""
        env = dict(request["env"])
        launch = {"argv": request["argv"], "imports": imports["otherwise"], "path": env.pop("PYTHONPATH", None)}
        configuration = {**zygote.configuration, "role": "record", "launch": launch, "pipe": pipe}
        script = os.path.join(os.path.dirname(os.path.dirname(__file__)), "zygote.py")
        os.set_inheritable(pipe, True)
        with contextlib.suppress(OSError):  # The command is too long for one argument.
            os.execve(request["interpreter"], [request["interpreter"], script, json.dumps(configuration)], env)
        os.close(pipe)
        restart()

    imports = request.get("imports") or {}
    if zygote.preloaded is not None and "fingerprint" in imports:
        return EditVerifier(ready, zygote.preloaded, imports, restart, record_afresh)
    if zygote.preloaded is not None:
        return Verifier(ready, zygote.preloaded, restart=restart, **{"later": [], **imports})
    if not imports.get("record"):
        return None
    return Recorder(ready, request["env"].get("TMPDIR", ""), imports.get("excluded"), imports.get("untested", False))


def signal_ready(pipe: int) -> None:
    with contextlib.suppress(OSError):
        os.write(pipe, b"\n")
    os.close(pipe)


def enter_redirect(enter: Callable[[], int], end: socket.socket) -> bool:
    """False where the kernel does not do it. The program may still find its declared port free."""
    with end:
        try:
            listener = enter()
        except OSError:
            return False
        socket.send_fds(end, [b"!"], [listener])
        os.close(listener)
        return True


def execute(argv: list[str], env: dict[str, str]) -> int:
    try:
        os.execvpe(argv[0], argv, env)
    except OSError as error:
        reason = os.strerror(error.errno or errno.ENOENT)
        os.write(2, ("wingbeat: cannot run {!r}: {} (PATH is {})\n".format(argv[0], reason, env.get("PATH"))).encode())
        return 126 if error.errno == errno.EACCES else 127


def run_sdk(
    sdk: Sdk,
    argv: list[str],
    env: dict[str, str],
    ready: int,
    watcher: LoadWatcher | None = None,
    require: Callable[[], None] | None = None,
) -> int:
    """Do in this process what a fresh `a0` or `fserve` would do, and return its exit code. `require` exits if the
    launch must not run on this SDK."""
    program = os.path.basename(argv[0])
    changed = {name for name in {*env, *os.environ} if env.get(name) != os.environ.get(name)}
    os.environ.clear()
    os.environ.update(env)
    if "TZ" in changed:
        time.tzset()
    if changed.intersection(LOCALE_VARIABLES):
        with contextlib.suppress(locale.Error):
            locale.setlocale(locale.LC_CTYPE, "")
    tempfile.tempdir = None
    if env.get("PYTHONPATH"):
        sys.path[:0] = map(os.path.abspath, env["PYTHONPATH"].split(os.pathsep))
    relocate_image_paths()
    sys.dont_write_bytecode = env.get("PYTHONDONTWRITEBYTECODE", "") not in ("", "0")
    sys.argv = argv
    if env.get("PYTHONIOENCODING"):
        encoding, _, errors = env["PYTHONIOENCODING"].partition(":")
        for stream, handler in ((sys.stdout, errors or "strict"), (sys.stderr, "backslashreplace")):
            stream.reconfigure(encoding=codecs.lookup(encoding or "utf-8").name, errors=handler)  # type: ignore[union-attr]
    host.set_process_name(program)
    if any(name.startswith("FSSPEC_") or name == "HOME" for name in changed):
        reload_fsspec()
    libraries.reseed()
    sdk.revive()
    unobserved.hide_searches()
    if watcher is not None:
        watcher.start(program)
    if program == "fserve":
        signal_ready(ready)
    elif program == "a0" and sdk.reports_ready:
        sdk.on_ready(lambda: signal_ready(ready))
    try:
        if require is not None:
            require()
        if program == SCRIPT:
            load("_wingbeat_script", argv[1]).main(argv[2:], lambda: signal_ready(ready))
        else:
            main = sdk.main if program == "a0" else importlib.import_module(SDK_PROGRAMS[program]).main
            main.main(args=argv[1:], prog_name=program)
        code = 0
    except SystemExit as error:
        code = exit_code(error.code)
    except KeyboardInterrupt:
        code = 130
    except BaseException:
        traceback.print_exc()
        code = 1
    return code


def exit_code(value: Any) -> int:
    if value is None:
        return 0
    if isinstance(value, int):
        return value & 0xFF
    print(value, file=sys.stderr)
    return 1


def reload_fsspec() -> None:
    """fsspec reads its configuration when it is imported, which was in the zygote."""
    config = sys.modules.get("fsspec.config")
    if config is None:
        return
    with contextlib.suppress(Exception):
        folder = os.environ.get("FSSPEC_CONFIG_DIR", os.path.join(os.path.expanduser("~"), ".config/fsspec"))
        config.conf.clear()
        config.set_conf_files(folder, config.conf)
        config.set_conf_env(config.conf, os.environ)
