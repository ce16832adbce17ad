"""The owner check between the nodes of a job. A member asks its coordinator, which asks the member at the source.

who    question, source, destination: whether the job's user holds the source's end of this TCP connection
owner  question, own: the answer
"""

from __future__ import annotations

import itertools
from asyncio import StreamWriter
from typing import Any, NamedTuple

from wingbeat.slurm.node import protocol


class _Query(NamedTuple):
    asker: StreamWriter
    question: int
    host: str
    waiting: set[StreamWriter]


class OwnerQueries:
    """Routes the questions of members, each of which is known by its connection. Every question gets one answer."""

    def __init__(self) -> None:
        self._open: dict[int, _Query] = {}
        self._numbers = itertools.count()
        self._by_host: dict[str, StreamWriter] = {}
        """The members that have answered for an address. Questions about other addresses go to all."""

    def ask(self, asker: StreamWriter, message: dict[str, Any], members: list[StreamWriter]) -> None:
        host, number = message["source"][0], next(self._numbers)
        known = self._by_host.get(host)
        asked = {each for each in members if each is not asker and known in (None, each)}
        self._open[number] = _Query(asker, message["question"], host, asked)
        for member in asked:
            protocol.send(
                member, op="who", question=number, source=message["source"], destination=message["destination"]
            )
        if not asked:
            self._answer(number, False)

    def take(self, member: StreamWriter, message: dict[str, Any]) -> None:
        if (query := self._open.get(message["question"])) is None:
            return
        query.waiting.discard(member)
        if message["own"]:
            self._by_host[query.host] = member
        if message["own"] or not query.waiting:
            self._answer(message["question"], message["own"])

    def drop(self, member: StreamWriter) -> None:
        """It has ended, and its connections with it."""
        for number in list(self._open):
            self.take(member, {"question": number, "own": False})

    def _answer(self, number: int, own: bool) -> None:
        query = self._open.pop(number)
        protocol.send(query.asker, op="owner", question=query.question, own=own)
