"""The batch process of a job with several nodes. It starts a `Member` on each, and is one supervisor to the server.

Members speak the protocol of protocol.py with it, and also send:

    -> failed       number, failure: the fields of a `Failure`
    -> terminating  number: it got SIGTERM
    -> gave_up      number, why: it could not start its launch

And those of owners.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import hmac
import json
import math
import os
import signal
import socket
import ssl
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from wingbeat.network.certificates import self_signed
from wingbeat.sdk.runtime.ports import notice_silence
from wingbeat.slurm.node import protocol
from wingbeat.slurm.node.client import JobClient
from wingbeat.slurm.node.owners import OwnerQueries
from wingbeat.slurm.node.supervisor import TICK_SECONDS, USAGE_SECONDS
from wingbeat.slurm.node.verdict import Failure, Verdict

CAUSE_SECONDS = 5.0
"""After a rank's connection error: how long the rank that caused it has to report."""
GRACE_SECONDS = 5.0
"""For the other ranks, when one has failed."""
SILENT_SECONDS = 20.0
"""A node is lost if it has not ended this long after its grace period."""
STEP_SECONDS = 3.0
"""For the members to clean up, before the end of this process ends the job."""


class _Node(msgspec.Struct):
    hello: protocol.Hello
    writer: asyncio.StreamWriter
    ended: bool = False
    cpus: float = 0.0
    memory: int = 0


class Coordinator(JobClient):
    def __init__(self, jobs: Path, name: str, index: int, folder: str, elapsed: float, step: Sequence[str]) -> None:
        """`step` starts the members, given this process's port and certificate."""
        super().__init__(jobs, name, index, folder, elapsed)
        self._step, self._count = step, int(os.environ["SLURM_JOB_NUM_NODES"])
        self._here, self._hello.host = self._hello.host, os.environ["SLURM_JOB_NODELIST"]
        self._nodes: list[_Node] = []
        self._verdict = Verdict()
        self._owners = OwnerQueries()
        self._refusal = ""
        self._stopping = False
        self._stop_at = self._lost_at = math.inf
        # While it is bound, the kernel gives the port to nobody else. Rank 0 can still listen on it.
        self._rendezvous = socket.socket()
        self._rendezvous.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._rendezvous.bind(("", 0))

    async def run(self) -> int:
        loop, (tls, authority) = asyncio.get_running_loop(), _new_certificate(Path(self._hello.folder))
        both = socket.has_dualstack_ipv6()
        listener = socket.create_server(
            ("", 0), family=socket.AF_INET6 if both else socket.AF_INET, dualstack_ipv6=both
        )
        await asyncio.start_server(self._serve, sock=listener, ssl=tls, limit=protocol.MAX_MESSAGE, backlog=4096)
        loop.add_signal_handler(signal.SIGTERM, self._on_sigterm)
        step = await asyncio.create_subprocess_exec(*self._step, str(listener.getsockname()[1]), authority)
        for number in protocol.FORWARDED_SIGNALS:
            loop.add_signal_handler(number, step.send_signal, number)
        self._spawn(self._watch(step))
        await self._done.wait()
        end = self._verdict.end()
        if self._refusal:
            self._link.post(event="no_namespaces", problem=self._refusal)
        elif self._request:
            self._link.post(event="exit", exit=end)
        for node in self._nodes:
            if not node.ended:
                protocol.send(node.writer, op="exit", why="the job has ended")
        await self._deliver()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(step.wait(), STEP_SECONDS)
        return 0 if self._request and end["code"] == 0 else 1

    def _greeting(self) -> protocol.Hello:
        hello = super()._greeting()
        hello.nodes = [] if hello.started else [(node.hello.folder, node.hello.environ) for node in self._nodes]
        return hello

    def _launch(self, request: dict[str, Any]) -> None:
        rendezvous = {
            "MASTER_ADDR": self._nodes[-1].hello.environ["SLURM_LAUNCH_NODE_IPADDR"],
            "MASTER_PORT": str(self._rendezvous.getsockname()[1]),
        }
        for number, (node, own) in enumerate(zip(self._nodes, request["nodes"], strict=True)):
            own["env"] |= rendezvous | {"NODE_RANK": str(number)}
            protocol.send(node.writer, op="launch", request=own)

    def _terminate(self, note: str, grace: float) -> None:
        self._stopping, self._stop_at = True, math.inf
        self._lost_at = min(self._lost_at, time.monotonic() + grace + SILENT_SECONDS)
        for node in self._nodes:
            protocol.send(node.writer, op="terminate", why=note.removeprefix("terminating: "), grace=grace)

    def _give_up(self, why: str) -> None:
        print(f"wingbeat: {why}", file=sys.stderr, flush=True)
        if self._request:
            self._terminate(why, GRACE_SECONDS)
        else:
            self._done.set()

    def _on_sigterm(self) -> None:
        """Slurm sends it to every member too, and SIGKILL after its own grace period."""
        self._terminated = True
        if not self._request:
            self._done.set()
        elif not self._verdict.lost and not self._verdict.terminated:
            self._verdict.terminated = True
            self._terminate("the job got SIGTERM", math.inf)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        key, node = self._link.server.key.encode(), None
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, ValueError, asyncio.CancelledError):
            if not hmac.compare_digest(await reader.readexactly(len(key)), key):
                return None
            hello = msgspec.json.decode(await reader.readline(), type=protocol.Hello)
            if any(each.hello.host == hello.host for each in self._nodes):
                return protocol.send(writer, op="exit", why="the connection to the job's first node broke")
            notice_silence(writer)
            protocol.send(writer, op="received", number=0)
            self._join(node := _Node(hello, writer))
            while (line := await reader.readline()).endswith(b"\n"):
                message = json.loads(line)
                number = message.pop("number", 0)
                self._take(node, message)
                if number:
                    protocol.send(writer, op="received", number=number)
                await self._link.drain()
        if node is not None:
            self._lose(node)
        return None

    def _join(self, node: _Node) -> None:
        """Rank 0 must run where the rendezvous port is."""
        self._nodes.append(node)
        if len(self._nodes) == self._count:
            here = self._here
            self._nodes.sort(key=lambda each: (each.hello.host != here, int(each.hello.environ["SLURM_PROCID"])))
            self._spawn(self._link.run())

    def _take(self, node: _Node, message: dict[str, Any]) -> None:
        event, host = message["event"], node.hello.host
        if event == "log":
            self._link.post(**message)
        elif event == "usage":
            node.cpus, node.memory = message["cpus"], message["memory"]
        elif event == "who":
            self._owners.ask(node.writer, message, [each.writer for each in self._nodes if not each.ended])
        elif event == "owner":
            self._owners.take(node.writer, message)
        elif event == "made":
            self._owners.remember(message)
        elif event == "terminating":
            self._on_sigterm()
        elif event == "failed":
            self._fail(Failure(node=host, **message["failure"]))
        elif event == "exit":
            exit = self._verdict.exits[host] = message["exit"]
            if exit["code"] != 0 or exit["out_of_memory"]:
                self._fail(Failure(node=host, code=exit["code"], signal=exit["signal"]))
            self._end(node)
        elif event in ("gave_up", "no_namespaces"):
            why = message.get("why") or f"{message['problem']} (on {host})"
            self._refusal = why if event == "no_namespaces" else self._refusal
            self._fail(Failure(node=host, error={"message": why, "code": "JobFailedToStart", "kind": "SYSTEM"}))
            self._end(node)

    def _fail(self, failure: Failure) -> None:
        if not self._stopping:
            self._verdict.add(failure)
            if (cause := self._verdict.cause) and not cause.is_secondary:
                self._terminate(f"{cause.place} failed", GRACE_SECONDS)
            else:
                self._stop_at = min(self._stop_at, time.monotonic() + CAUSE_SECONDS)

    def _lose(self, node: _Node) -> None:
        if not node.ended and not self._done.is_set():
            self._verdict.lost.append(node.hello.host)
            if not self._request:
                self._give_up(f"the job lost its node {node.hello.host}")
            elif not self._stopping:
                self._terminate(f"the job lost its node {node.hello.host}", GRACE_SECONDS)
            self._end(node)

    def _end(self, node: _Node) -> None:
        node.ended, node.cpus, node.memory = True, 0.0, 0
        self._owners.drop(node.writer)
        if all(each.ended for each in self._nodes):
            self._done.set()

    async def _watch(self, step: asyncio.subprocess.Process) -> None:
        measured = time.monotonic()
        while not self._done.is_set():
            await asyncio.sleep(TICK_SECONDS)
            now, nodes = time.monotonic(), self._nodes
            if step.returncode is not None and not self._request:
                self._done.set()  # It has printed why.
            elif len(nodes) == self._count:
                self._check_contact()
            if now > self._stop_at:
                self._terminate("a rank lost its connection to another", GRACE_SECONDS)
            if now > self._lost_at:
                for node in nodes:
                    self._lose(node)
            if now - measured >= USAGE_SECONDS and (memory := sum(node.memory for node in nodes)):
                self._link.tell(event="usage", cpus=sum(node.cpus for node in nodes), memory=memory)
                measured = now


def _new_certificate(folder: Path) -> tuple[ssl.SSLContext, str]:
    """For this job alone. Returns the context that presents it, and its public part."""
    now, day = dt.datetime.now(dt.UTC), dt.timedelta(days=1)
    public, key = self_signed(protocol.SERVER_NAME, now - day, now + day, hosts=[protocol.SERVER_NAME])
    file, context = folder / "job.pem", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    file.write_text(public + key)
    context.load_cert_chain(file)
    file.unlink()
    return context, public
