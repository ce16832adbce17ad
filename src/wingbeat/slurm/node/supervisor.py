"""The process in each job: claims a launch from the server, runs it, and reports its output, usage and end."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from wingbeat.machine.forkserver.child import SECRETS_FOLDER
from wingbeat.machine.forkserver.monitor import Child
from wingbeat.machine.system import host, limits, mount_namespace
from wingbeat.machine.system.kill import Killer
from wingbeat.machine.system.processes import ProcessTable, Root
from wingbeat.sdk.filesystem.removal import remove_tree
from wingbeat.sdk.runtime import witness
from wingbeat.sdk.runtime.freezes import FreezeDetector
from wingbeat.slurm.node import protocol, relay, tunnel
from wingbeat.slurm.node.client import JobClient
from wingbeat.slurm.node.task import Task

TICK_SECONDS = 0.25
USAGE_SECONDS = 5.0
ORPHAN_SECONDS = 600.0
"""An idle reusable worker exits after this long without a server."""
UNROUTE_SECONDS = 2.0
"""An app gets the job's SIGTERM this much later, when the ingress has stopped sending it requests."""
_LONGEST_FOLDER = 80
"""Bytes. It may hold a Unix socket."""


class JobSupervisor(JobClient):
    def __init__(self, jobs: Path, name: str, index: int, folder: str, elapsed: float) -> None:
        super().__init__(jobs, name, index, folder, elapsed)
        self._task = Task(self._link, self._on_exit)
        self._child: Child | None = None
        self._to_server = self._link
        self._out_of_memory = False
        # Without a cgroup of the job's own, the counter would include other jobs.
        events = limits.own_events()
        self._memory_events = events if events and "/step_" in str(events) else None
        self._memory_kills = limits.oom_kills(self._memory_events)

    async def run(self) -> int:
        loop = asyncio.get_running_loop()
        host.become_subreaper()
        wake, _ = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        loop.add_signal_handler(signal.SIGCHLD, self._task.woken, wake)
        loop.add_signal_handler(signal.SIGTERM, self._on_sigterm)
        for number in protocol.FORWARDED_SIGNALS:
            loop.add_signal_handler(number, loop.call_later, witness.SECONDS, self._forward, number)
        self._spawn(self._link.run())
        self._spawn(self._watch())
        await self._done.wait()
        if (child := self._child) is not None and child.exit is not None:
            if child.exit["strays"]:
                await self._end_tree(0.0)
                self._task.pump(child, rounds=1 << 12)
            child.log.close()
            facts = {"out_of_memory": self._had_memory_kill(), "terminated": self._terminated}
            self._link.post(event="exit", exit=child.exit | facts)
        await self._deliver()
        if self._task.gateway and self._asked_to_end:
            return 0  # That is how a replica ends; sacct should not show a failure.
        return 1 if child is None or child.exit is None or child.exit["code"] != 0 else 0

    def _on_exit(self, child: Child) -> None:
        self._done.set()

    def _launch(self, request: dict[str, Any]) -> None:
        root, folder = self._hello.folder, Path(request["folder"])
        for each in (folder, Path(root, protocol.TMP)):
            each.mkdir(mode=0o700)
        if request["secret_files"] and (problem := mount_namespace.mount_problem(SECRETS_FOLDER, root)):
            self._link.post(event="no_namespaces", problem=problem)
            self._done.set()
            return
        if request["view"] and mount_namespace.mount_problem(mount_namespace.AT_THE_TOP, root):
            request["view"] = []
        if request["files"]:
            from wingbeat.machine.launch.copying import lay_files

            lay_files(folder / "work", request["files"])
        if request["apps"] and not self._connect_apps(protocol.AppsRoute(*request["apps"]), request):
            self._done.set()
            return
        if request.get("relay") and relay.ENDPOINT_VARIABLE in request["env"]:
            self._spawn(relay.serve(relay.listen(request["env"]), self._to_server.connect))
        request["env"] |= witness.start()
        self._task.do_launch(request)
        self._child = self._task.children[request["token"]]
        self._child.log.note(f"in Slurm job {self._hello.id} on {self._hello.host}")
        for note in request.get("notes", ()):
            self._child.log.note(note)
        if (gateway := self._task.gateway) and gateway.problem and not gateway.guarded:
            self._child.log.note(f"other users of this node can reach the app's port: {gateway.problem}")
        if gateway:
            self._spawn(self._report_freezes(FreezeDetector([self._child.pid], [*gateway.ports.values()], gateway.pid)))
        self._spawn(self._read_output())
        if request["socket"]:
            self._spawn(self._relay_worker(request["socket"]))

    def _connect_apps(self, route: protocol.AppsRoute, request: dict[str, Any]) -> bool:
        """Let the launch reach apps and, if it is one, be reached. False if it must not start."""
        if request["service"]:
            from wingbeat.slurm.node.gateway import Gateway, NotIsolated

            try:
                self._task.gateway = Gateway(self._link.own_address, route.certificate, **request["service"])
            except NotIsolated as error:
                self._link.post(event="not_isolated", problem=str(error))
                return False
            self._link.post(event="serving", host=self._link.own_address, port=self._task.gateway.port)
        listener = tunnel.listen_for_apps(route, request["env"])
        self._spawn(tunnel.forward(listener, route.host, route.port, route.certificate))
        return True

    def _give_up(self, why: str) -> None:
        print(f"wingbeat: {why}", file=sys.stderr, flush=True)
        if self._child is None:
            self._done.set()
        else:
            self._terminate(f"terminating: {why}", 5.0)

    def _on_sigterm(self) -> None:
        """Slurm sends SIGKILL after its own grace period, all of which the task may use."""
        if not self._terminated:
            self._terminated = True
            if self._child is None:
                self._done.set()
            delay = witness.SECONDS
            if self._task.gateway and not self._link.seconds_alone:
                self._link.post(event="terminating")
                delay = UNROUTE_SECONDS
            if self._child is not None and not self._child.exited:
                self._child.log.note("terminating: the job got SIGTERM")
                asyncio.get_running_loop().call_later(delay, self._forward, signal.SIGTERM)

    def _forward(self, number: int) -> None:
        if self._child is None or self._child.exited or witness.saw(number, self._request["env"]):
            return
        if number == signal.SIGTERM:
            self._spawn(self._end_tree(math.inf))
        else:
            os.kill(self._child.pid, number)

    def _terminate(self, note: str, grace: float) -> None:
        if self._child is not None and not self._child.exited:
            self._child.log.note(note)
            self._spawn(self._end_tree(grace))

    async def _end_tree(self, grace: float) -> None:
        await Killer(self._request["marker"]).end(self._root(), grace=grace)

    def _root(self) -> Root:
        assert self._child is not None
        return Root(token=self._child.token, pid=self._child.pid, start=self._child.start)

    def _had_memory_kill(self) -> bool:
        if not self._out_of_memory and limits.oom_kills(self._memory_events) > self._memory_kills:
            self._out_of_memory = True
            self._terminate("killed: out of memory", 0.0)
        return self._out_of_memory

    async def _read_output(self) -> None:
        """A task that prints faster than the server stores it blocks on its pipe."""
        loop, readable, descriptor = asyncio.get_running_loop(), asyncio.Event(), self._task.selector.fileno()
        while True:
            loop.add_reader(descriptor, readable.set)
            await readable.wait()
            loop.remove_reader(descriptor)
            readable.clear()
            self._task.poll()
            await self._link.drain()

    async def _watch(self) -> None:
        link, measured, spent = self._link, time.monotonic(), 0.0
        while not self._done.is_set():
            await asyncio.sleep(TICK_SECONDS)
            now, child = time.monotonic(), self._child
            if child is None:
                measured = now
                self._check_contact()
                continue
            child.log.flush(now)
            self._had_memory_kill()
            if self._request["socket"] and not getattr(child.log, "logs", ()):
                if self._terminated:  # A task's handler has kept it alive, and Slurm's SIGKILL would take our report.
                    self._terminate("killed: its actions have ended", 0.0)
                elif link.seconds_alone > ORPHAN_SECONDS:
                    self._terminate("terminated because no server reconnected", 0.0)
            if now - measured >= USAGE_SECONDS and not link.seconds_alone:
                from wingbeat.machine.system.usage import measure

                for usage in (await asyncio.to_thread(measure, self._request["marker"], [self._root()])).values():
                    cpus, spent = max(usage.cpu_seconds - spent, 0) / (now - measured), usage.cpu_seconds
                    link.tell(event="usage", cpus=cpus, memory=usage.memory)
                if self._task.gateway:
                    link.tell(event="ports", ports=await asyncio.to_thread(self._listening_ports))
                measured = now

    async def _report_freezes(self, detector: FreezeDetector) -> None:
        while not self._done.is_set():
            await asyncio.sleep(1.0)
            self._link.tell(event="frozen", frozen=bool(await asyncio.to_thread(detector.frozen)))

    def _listening_ports(self) -> list[int]:
        tree = ProcessTable.read(self._request["marker"]).tree(self._root())
        return host.listening_ports(process.pid for process in tree)

    async def _relay_worker(self, path: str) -> None:
        """Connect the reusable worker's socket to the server, again whenever that breaks."""
        while not self._terminated:
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                if not self._link.seconds_alone:
                    from_worker, to_worker = await asyncio.open_unix_connection(path)
                    stack.callback(to_worker.close)
                    from_server, to_server = await self._link.connect(worker=True)
                    stack.callback(to_server.close)
                    await asyncio.gather(self._copy(from_worker, to_server), self._copy(from_server, to_worker))
            await asyncio.sleep(0.05)

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            # After a memory kill or SIGTERM, an action ends with the job, whose report has the cause.
            while (data := await reader.read(1 << 16)) and not (self._had_memory_kill() or self._terminated):
                self._task.poll()  # Its log comes before its result.
                writer.write(data)
                await writer.drain()


def supervise(
    jobs: str,
    name: str,
    elapsed: float,
    *,
    shared_folder: bool,
    kind: Callable[[Path, str, int, str, float], JobClient] = JobSupervisor,
) -> int:
    index = int(os.environ.get("SLURM_ARRAY_TASK_ID", "0"))
    if shared_folder:
        work = Path(jobs, f"{name}.{index}{protocol.WORK}")
        work.mkdir(mode=0o700, exist_ok=True)
        parent = str(work)
    else:
        parent = tempfile.gettempdir() if len(os.fsencode(tempfile.gettempdir())) < _LONGEST_FOLDER else "/tmp"
    folder = tempfile.mkdtemp(prefix="wb-", dir=parent)

    async def main() -> int:
        return await kind(Path(jobs), name, index, folder, elapsed).run()

    try:
        return asyncio.run(main())
    finally:
        remove_tree(folder)
