"""The owner check between the nodes of a job. A member asks its coordinator, which asks the member at the source.

who    question, source, destination: whether the job's user holds the source's end of this TCP connection
owner  question, own: the answer
    made   connections: the sources and destinations of those that a member answers for after its end
"""

from __future__ import annotations

import itertools
from asyncio import StreamWriter
from typing import Any, NamedTuple

from wingbeat.machine.system.port_guard import Ends
from wingbeat.slurm.node import protocol


def ends_of(message: dict[str, Any]) -> Ends:
    return tuple(message["source"]), tuple(message["destination"])


class _Query(NamedTuple):
    asker: StreamWriter
    question: int
    ends: Ends
    waiting: set[StreamWriter]


class OwnerQueries:
    """Routes the questions of members, each of which is known by its connection. Every question gets one answer."""

    def __init__(self) -> None:
        self._open: dict[int, _Query] = {}
        self._numbers = itertools.count()
        self._by_host: dict[str, StreamWriter] = {}
        """The members that have answered for an address. Questions about other addresses go to all."""
        self._made: set[Ends] = set()

    def ask(self, asker: StreamWriter, message: dict[str, Any], members: list[StreamWriter]) -> None:
        ends, number = ends_of(message), next(self._numbers)
        source, destination = ends
        known = self._by_host.get(source[0])
        asked = {each for each in members if each is not asker and known in (None, each)}
        self._open[number] = _Query(asker, message["question"], ends, asked)
        for member in asked:
            protocol.send(member, op="who", question=number, source=source, destination=destination)
        if not asked:
            self._answer(number, False)

    def take(self, member: StreamWriter, message: dict[str, Any]) -> None:
        if (query := self._open.get(message["question"])) is None:
            return
        query.waiting.discard(member)
        if message["own"]:
            self._by_host[query.ends[0][0]] = member
        if message["own"] or not query.waiting:
            self._answer(message["question"], message["own"])

    def remember(self, message: dict[str, Any]) -> None:
        self._made.update((tuple(source), tuple(destination)) for source, destination in message["connections"])

    def drop(self, member: StreamWriter) -> None:
        """It has ended."""
        for number in list(self._open):
            self.take(member, {"question": number, "own": False})

    def _answer(self, number: int, own: bool) -> None:
        query = self._open.pop(number)
        protocol.send(query.asker, op="owner", question=query.question, own=own or query.ends in self._made)
        self._made.discard(query.ends)
