"""Holds requests for apps that have no endpoint, tells of the demand once, and says where they may go on to.

The data plane asks over a Unix socket, in HTTP/2, with the head of a request alone: its body stays where it is, and
whatever follows passes by this process. Each question is a stream that stays open for as long as the request waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import cast

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.exceptions
import msgspec

MAX_HELD = 10_000
"""For each app, as with Knative."""

EARLY_SECONDS = 60.0
"""For requests that come before it is known which apps there are."""

REFUSED = 403
"""The data plane makes a 503 of it; that status from here would mean that nobody could be asked."""

STICKY_HEADER = "x-wingbeat-sticky"
"""Only inside the data plane: `1` if the next choice of a replica has to follow the session cookie, otherwise `0`."""

LOOKUP_HEADER = "x-wingbeat-lookup"
"""Only inside the data plane: marks a request that has no route, and names the listener that it came to."""

MAX_HEADER_BYTES = 1 << 18
"""More than the data plane accepts. Exceeding it would close the connection that all held requests share."""

Answer = tuple[list[tuple[str, str]], str]
"""Headers and a text."""


class Way(msgspec.Struct, frozen=True):
    """Where the requests of one revision go on to."""

    ports: tuple[int, ...]
    h2c: bool = False
    cluster: str = ""
    """With it the data plane chooses the port, since only so many requests may be on their way to each."""
    sticky: bool = False
    """With `cluster`: the data plane follows the session cookie when it chooses."""


class Question:
    """One request that waits."""

    def __init__(self, key: str, answer: Callable[[Answer], None]) -> None:
        self.key = key
        self.answer = answer
        self.timer: asyncio.TimerHandle | None = None


class Activator:
    """`key` names a revision of an app, here and in what the data plane asks."""

    def __init__(
        self,
        on_demand: Callable[[str], None],
        *,
        hop_header: str,
        address_header: str,
        max_held: int = MAX_HELD,
        lookup: Callable[[list[tuple[bytes, bytes]]], Awaitable[Answer]] | None = None,
    ) -> None:
        self._lookup = lookup
        self._lookups: set[asyncio.Task[None]] = set()
        self._on_demand = on_demand
        self._hop_header = hop_header
        self._address_header = address_header
        self._max_held = max_held
        self._ways: dict[str, Way] = {}
        self._timeouts: dict[str, float] | None = None
        self._successors: dict[str, str] = {}
        """Of the replaced revisions that a request may still be addressed to. No revision leads back to itself."""
        self._held: dict[str, dict[Question, None]] = {}
        self._turn = itertools.count()
        self._server: asyncio.Server | None = None
        self._connections: set[_Connection] = set()

    async def start(self, path: Path) -> None:
        """Listen on a Unix socket, in the place of whoever did before."""
        path.unlink(missing_ok=True)
        self._server = await asyncio.get_running_loop().create_unix_server(
            lambda: _Connection(self, self._hop_header, self._connections), str(path)
        )
        path.chmod(0o600)

    async def close(self) -> None:
        """Whoever waits is not answered, so that the data plane asks again, and the next server holds it."""
        if self._server is not None:
            self._server.close()
        for connection in list(self._connections):
            connection.close()
        for task in self._lookups:
            task.cancel()
        await asyncio.gather(*self._lookups, return_exceptions=True)

    def look_up(self, headers: list[tuple[bytes, bytes]], question: Question) -> None:
        """A request without a route has come. Its lookup finishes even if the client leaves."""

        async def answer() -> None:
            question.answer(await self._lookup(headers) if self._lookup else _refusal("This app no longer exists."))

        task = asyncio.create_task(answer(), name="app lookup")
        self._lookups.add(task)
        task.add_done_callback(self._lookups.discard)

    def expect(self, patience: dict[str, float], successors: dict[str, str]) -> None:
        """All revisions that may be asked for, and how many seconds their requests wait at most. Requests for one
        that is no longer among them go to its successor, until `forget`: a retry keeps the revision that it was routed
        to. Before the first call whoever comes waits: an earlier server's apps are not known yet."""
        early = self._timeouts is None
        self._timeouts = patience
        for old, new in successors.items():
            self._ways.pop(old, None)
            self._successors.pop(new, None)  # A rollback has brought it back.
            self._successors[old] = new
        for key in self._held.keys() - patience.keys():
            if (successor := successors.get(key)) is None:
                self.refuse(key, "This app no longer exists.")
                continue
            questions = self._held.pop(key)
            for question in questions:
                question.key = successor
            self._held.setdefault(successor, {}).update(questions)
            if way := self._ways.get(successor):
                self.open(successor, way)
            elif not early:
                self._on_demand(successor)
        if early:
            for key in list(self._held):
                self._on_demand(key)

    def open(self, key: str, way: Way) -> None:
        """Let go on whoever waits, and whoever comes."""
        self._ways[key] = way
        for question in self._held.pop(key, {}):
            self._forward(question, way)

    def shut(self, key: str) -> None:
        """From now on requests wait."""
        self._ways.pop(key, None)

    def forget(self, key: str) -> None:
        """No request can be addressed to this revision any more."""
        self._ways.pop(key, None)
        self._successors.pop(key, None)

    def held(self, key: str) -> int:
        """Requests that wait right now."""
        return len(self._held.get(key, ()))

    def ask(self, question: Question) -> None:
        """A request has come."""
        while question.key in self._successors and question.key not in (self._timeouts or ()):
            question.key = self._successors[question.key]
        key = question.key
        if way := self._ways.get(key):
            self._forward(question, way)
            return
        if self._timeouts is not None and key not in self._timeouts:
            question.answer(_refusal("This app no longer exists."))
            return
        held = self._held.setdefault(key, {})
        if len(held) >= self._max_held:
            question.answer(_refusal("Too many requests are waiting for this app to start."))
            return
        held[question] = None
        patience = EARLY_SECONDS if self._timeouts is None else self._timeouts[key]
        question.timer = asyncio.get_running_loop().call_later(patience, self._give_up, question)
        if len(held) == 1 and self._timeouts is not None:
            self._on_demand(key)

    def leave(self, question: Question) -> None:
        """Its client has gone."""
        if question.timer is not None:
            question.timer.cancel()
        held = self._held.get(question.key, {})
        held.pop(question, None)
        if not held:
            self._held.pop(question.key, None)

    def _forward(self, question: Question, way: Way) -> None:
        if question.timer is not None:
            question.timer.cancel()
        if way.cluster:
            sticky = (STICKY_HEADER, str(int(way.sticky)))
            question.answer(([(":status", "200"), (self._hop_header, way.cluster), sticky], ""))
            return
        port = way.ports[next(self._turn) % len(way.ports)]
        cluster = "woken-h2" if way.h2c else "woken-http1"
        headers = [(":status", "200"), (self._address_header, f"127.0.0.1:{port}"), (self._hop_header, cluster)]
        question.answer((headers, ""))

    def _give_up(self, question: Question) -> None:
        self.leave(question)
        question.answer(_refusal("The app did not start in time. `wingbeat apps logs` shows why."))

    def refuse(self, key: str, why: str) -> None:
        """Let nobody wait any longer, and say why."""
        for question in self._held.pop(key, {}):
            if question.timer is not None:
                question.timer.cancel()
            question.answer(_refusal(why))


def _refusal(why: str) -> Answer:
    return [(":status", str(REFUSED)), ("retry-after", "5"), ("content-type", "text/plain; charset=utf-8")], f"{why}\n"


class _Connection(asyncio.Protocol):
    """The data plane's end of it: HTTP/2, requests without bodies, answers without bodies."""

    def __init__(self, activator: Activator, hop_header: str, connections: set[_Connection]) -> None:
        self._activator = activator
        self._hop_header = hop_header.encode()
        self._connections = connections
        self._questions: dict[int, Question] = {}
        config = h2.config.H2Configuration(
            client_side=False, header_encoding=None, validate_outbound_headers=False, validate_inbound_headers=False
        )
        self._h2 = h2.connection.H2Connection(config)
        self._h2.decoder.max_header_list_size = MAX_HEADER_BYTES
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's own does not derive from it
        self._connections.add(self)
        self._h2.local_settings.max_concurrent_streams = 2**31 - 1
        self._h2.local_settings.max_header_list_size = MAX_HEADER_BYTES
        self._h2.initiate_connection()
        self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self._connections.discard(self)
        self._transport = None
        for question in self._questions.values():
            self._activator.leave(question)
        self._questions.clear()

    def data_received(self, data: bytes) -> None:
        try:
            events = self._h2.receive_data(data)
        except h2.exceptions.ProtocolError:
            self._flush()
            self.close()
            return
        for event in events:
            if isinstance(event, h2.events.RequestReceived):
                self._asked(event.stream_id, event.headers)
            elif isinstance(event, h2.events.StreamReset) and (gone := self._questions.pop(event.stream_id, None)):
                self._activator.leave(gone)
            elif isinstance(event, h2.events.DataReceived):
                self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        self._flush()

    def _asked(self, stream: int, headers: Iterable[tuple[bytes, bytes]]) -> None:
        key = next((value for name, value in headers if name == self._hop_header), b"").decode().rpartition("/")[2]
        question = Question(key, lambda answer: self._answer(stream, answer))
        self._questions[stream] = question
        if LOOKUP_HEADER.encode() in dict(headers):
            self._activator.look_up(list(headers), question)
        else:
            self._activator.ask(question)

    def _answer(self, stream: int, answer: Answer) -> None:
        if self._questions.pop(stream, None) is None or self._transport is None:
            return
        headers, text = answer
        with contextlib.suppress(h2.exceptions.ProtocolError):
            self._h2.send_headers(stream, headers)
            self._h2.send_data(stream, text.encode(), end_stream=True)
        self._flush()

    def _flush(self) -> None:
        if self._transport is not None and (data := self._h2.data_to_send()):
            self._transport.write(data)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
