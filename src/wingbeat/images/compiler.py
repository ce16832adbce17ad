"""Compiles the modules of environments in the background, so that no task waits for it.

Python opens a source only if it has no bytecode. When a task opens one, the modules that it imports are compiled first,
from the last backwards, so that the task and the compiler share the work. A task that records its imports opens those
of its file in advance. Then come the modules that the task had to compile itself, for the next run. Both have normal
priority, or a busy machine would compile them again for every task. All others wait until the machine has idle cores:
their low priority does not keep the compiler from slowing a task that shares its physical core or its disk.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import subprocess
import threading
import time
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

import structlog

from wingbeat.images import bytecode, compile_worker, imports, pythons, sandbox
from wingbeat.images.compile_worker import LENGTH, NICE
from wingbeat.images.inherited import for_interpreter
from wingbeat.images.opened import OpenedFiles
from wingbeat.images.store import Environment, EnvironmentStore
from wingbeat.machine.system.host import machine_is_busy

log = structlog.get_logger("wingbeat.images")

AT_ONCE = 4
"""Environments whose imports are watched. Others wait."""
MAX_SOURCE = 16 << 20
_MAX_SCANNED = 1 << 16
_MAX_CODE = 256 << 20
_MAX_CRASHES = 5
_POLL_SECONDS = 0.05
_WRITERS, _MAX_WRITES = 4, 64


class Compiler:
    """Its thread runs only while there is work."""

    def __init__(self, store: EnvironmentStore, *, wait_for_idle: bool = True) -> None:
        """Without `wait_for_idle` a busy host delays nothing. That is for tasks on other hosts, whose imports it cannot
        see."""
        self._store = store
        self._wait_for_idle = wait_for_idle
        self._lock = threading.Lock()
        self._requested: dict[str, dt.datetime] = {}
        self._waiting: list[Environment] = []
        self._thread: threading.Thread | None = None
        self._closed = False

    def request(self, environment: Environment) -> None:
        """Returns at once. An environment is checked once in the life of a server."""
        with self._lock:
            if environment.engine or self._closed or self._requested.get(environment.digest) == environment.created_at:
                return
            self._requested[environment.digest] = environment.created_at
            self._waiting.append(environment)
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="bytecode compiler", daemon=True)
                self._thread.start()

    def forget(self, environment: Environment) -> None:
        """Have the next request check it again."""
        with self._lock:
            self._requested.pop(environment.digest, None)

    def wait(self, timeout: float | None = None) -> None:
        """Until there is no work left."""
        if thread := self._thread:
            thread.join(timeout)

    def close(self) -> None:
        """The next server continues when the environment is used."""
        self._closed = True
        self.wait(5)

    def _run(self) -> None:
        jobs: list[_Job] = []
        while True:
            with self._lock:
                if self._closed or not (jobs or self._waiting):
                    self._thread = None
                    break
                if self._waiting and len(jobs) < AT_ONCE:
                    environment = self._waiting.pop()
                    # Two jobs would take each other's reads for imports.
                    if running := next((job for job in jobs if job.is_for(environment)), None):
                        running.rescan()
                    else:
                        jobs.insert(0, _Job(self._store, environment))
            job = next((job for job in jobs if job.is_urgent()), None)
            if job is None and not self._waiting and self._wait_for_idle and machine_is_busy():
                time.sleep(_POLL_SECONDS)
                continue
            job = job or jobs[0]
            try:
                if job.step():
                    continue
            except Exception as error:
                if job.exists():
                    log.warning("could not compile an environment", digest=job.environment.digest, error=repr(error))
            jobs.remove(job)
            job.close()
        for job in jobs:
            job.close()


class _Job:
    """One environment. It holds no lock, so that it never keeps the environment from being pruned."""

    def __init__(self, store: EnvironmentStore, environment: Environment) -> None:
        self.environment = environment
        self._store = store
        self._directory = store.directory(environment.digest)
        self._handle: int | None = None
        self._pending: dict[str, bytecode.Module] = {}
        """By source, the least important first."""
        self._ahead: dict[str, None] = {}
        """Sources that a task is about to import, in that order."""
        self._behind: dict[str, None] = {}
        """Sources that a task has opened."""
        self._own_reads: set[str] = set()
        self._opened: OpenedFiles | None = None
        version, sandboxed = environment.python_version, environment.sandboxed
        self._workers = {urgent: Worker(version, sandboxed=sandboxed, urgent=urgent) for urgent in (True, False)}
        self._writer = ThreadPoolExecutor(_WRITERS, "bytecode writer")
        """Each write waits for the disk, often for longer than its module took to compile."""
        self._writes: deque[Future[None]] = deque()
        self._compiled = 0
        self._begin = time.monotonic()

    def exists(self) -> bool:
        found = self._store.get(self.environment.digest)
        return found is not None and found.created_at == self.environment.created_at

    def is_for(self, environment: Environment) -> bool:
        return (environment.digest, environment.created_at) == (self.environment.digest, self.environment.created_at)

    def rescan(self) -> None:
        """Have the next step look for modules without bytecode again."""
        self._stop_watching()
        self._own_reads.clear()

    def is_urgent(self) -> bool:
        if self._opened is None:
            return True
        for path in self._opened.read():
            if path in self._own_reads:
                self._own_reads.remove(path)
            elif path in self._pending:
                self._ahead |= dict.fromkeys(imports.imported_by(path, partial(self._read_once, set())))
                self._ahead.pop(path, None)
                self._behind[path] = None
        return bool(self._ahead or self._behind)

    def _read_once(self, read: set[str], path: str) -> str | None:
        if path not in self._pending or path in self._ahead or path in self._behind or path in read:
            return None
        read.add(path)
        self._own_reads.add(path)
        with contextlib.suppress(OSError):  # Compiling it reports that.
            return self._read(path)[:_MAX_SCANNED].decode(errors="replace")
        return ""

    def _read(self, path: str) -> bytes:
        self._check()
        with open(path, "rb") as file:
            return file.read(MAX_SOURCE + 1)

    def step(self) -> bool:
        """Returns whether there is more to do."""
        if self._handle is None:
            return self._start()
        urgent = self._ahead or self._behind
        worker = self._workers[bool(urgent)]
        module = self._pending.pop(urgent.popitem()[0]) if urgent else self._pending.popitem()[1]
        self._check()
        if not bytecode.link(module) and (code := self._compile(module, worker)):
            self._writes.append(self._writer.submit(bytecode.save, module, code[:4], code[4:], self._check))
            self._compiled += 1
        while len(self._writes) > (_MAX_WRITES if self._ahead or self._behind else 0):
            self._writes.popleft().result()
        os.utime(self._handle)  # Its size has changed; see sizes.py.
        if not self._pending and self._compiled:
            seconds = round(time.monotonic() - self._begin, 1)
            log.info("environment compiled", digest=self.environment.digest, modules=self._compiled, seconds=seconds)
        return bool(self._pending)

    def _start(self) -> bool:
        self._handle = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY)
        if not self.exists():
            return False
        files = self._store.files(self.environment.project)
        files.create()
        missing = bytecode.link_stored(self._directory, files, self._check)
        os.utime(self._handle)
        self._opened = OpenedFiles({os.path.dirname(module.source) for module in missing})
        missing.sort(key=lambda x: ("/tests/" in x.source.removeprefix(str(self._directory)), x.source.count("/")))
        self._pending = {module.source: module for module in reversed(missing)}
        self._ahead = {path: None for path in self._ahead if path in self._pending}
        self._behind = {path: None for path in self._behind if path in self._pending}
        return bool(missing)

    def _check(self) -> None:
        """A forced build puts a new, unfinished environment at the same path."""
        assert self._handle is not None
        if not os.path.samestat(os.fstat(self._handle), self._directory.stat()):
            raise FileNotFoundError(self._directory)

    def _compile(self, module: bytecode.Module, worker: Worker) -> bytes:
        return worker.compile(module.source.removeprefix(f"{self._directory}/"), self._read(module.source))

    def close(self) -> None:
        for worker in self._workers.values():
            worker.close()
        self._stop_watching()
        self._writer.shutdown()

    def _stop_watching(self) -> None:
        wait(self._writes)  # They use the handle.
        if self._opened is not None:
            self._opened.close()
        if self._handle is not None:
            os.close(self._handle)
        self._opened = self._handle = None


class Worker:
    """Compiles sources in a process of compile_worker.py, which it starts when needed and replaces after a crash.
    Unless it is `urgent`, the process has low priority. One thread uses it at a time."""

    def __init__(self, python_version: str, *, sandboxed: bool, urgent: bool) -> None:
        self._start = partial(_start_worker, python_version, sandboxed=sandboxed, urgent=urgent)
        self._process: subprocess.Popen[bytes] | None = None
        self._crashes = 0

    def compile(self, place: str, source: bytes) -> bytes:
        """The magic number and the code. Empty if it does not compile."""
        if len(source) > MAX_SOURCE:
            return b""
        process = self._process = self._process or self._start()
        assert process.stdin is not None and process.stdout is not None
        name = os.fsencode(place)
        with contextlib.suppress(BrokenPipeError):
            process.stdin.write(LENGTH.pack(len(name)) + name + LENGTH.pack(len(source)) + source)
            process.stdin.flush()
            header = process.stdout.read(LENGTH.size)
            length = LENGTH.unpack(header)[0] if len(header) == LENGTH.size else _MAX_CODE
            if length < _MAX_CODE and len(code := process.stdout.read(length)) == length:
                return code
        self.close()
        self._crashes += 1
        if self._crashes == _MAX_CRASHES:
            raise OSError(f"the compiler keeps exiting, last with code {process.returncode} on {place}")
        return b""

    def close(self) -> None:
        if self._process is not None:
            with contextlib.suppress(BrokenPipeError), self._process:
                self._process.kill()
            self._process.wait()
            self._process = None


def _start_worker(python_version: str, *, sandboxed: bool, urgent: bool) -> subprocess.Popen[bytes]:
    """Not on the environment's own interpreter, which an image can replace."""
    minor = pythons.Python("", python_version).minor
    if (python := pythons.find(minor)) is None:
        raise OSError(f"Python {minor} is not installed")
    argv = [python.path, "-I", "-S", "-B", "-W", "ignore", "-c", Path(compile_worker.__file__).read_text()]
    if urgent:
        argv.append("--urgent")
    env = for_interpreter()
    if sandboxed and not sandbox.works():
        libraries = [Path(path) for path in env.get("LD_LIBRARY_PATH", "").split(":") if path.startswith("/")]
        argv = [*sandbox.minimal([*pythons.installation(python.path), *libraries]), *argv]
    pipe, nothing = subprocess.PIPE, subprocess.DEVNULL
    worker = subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=nothing, env=env, cwd="/", start_new_session=True)
    if not urgent:  # Where Linux schedules by session, the priority of a process is not enough.
        with contextlib.suppress(OSError):
            Path(f"/proc/{worker.pid}/autogroup").write_text(str(NICE))
    return worker
