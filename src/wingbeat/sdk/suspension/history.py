"""The calls of an attempt and the order in which they returned, which a replay must repeat. No I/O, no locking."""

from __future__ import annotations

import json
from collections import OrderedDict

CALL, END = "call", "end"


class Diverged(Exception):
    """The replay does not make the recorded calls. The message names the first difference."""


class History:
    """A call has a key, which is the same in every launch if its inputs are, and a label for messages."""

    def __init__(self, data: bytes = b"{}") -> None:
        stored = json.loads(data)
        self.labels: dict[str, str] = stored.get("labels", {})
        self.responses: dict[str, str] = stored.get("responses", {})
        """Of calls that cannot be repeated, because the server would not recognize them."""
        self.cancelled: set[str] = set(stored.get("cancelled", ()))
        self.seconds: float = stored.get("seconds", 0.0)
        """How long the last launch took."""
        self._events: list[tuple[str, str]] = [(kind, key) for kind, key in stored.get("events", ())]
        self._missing = OrderedDict.fromkeys(self._events)

    def encode(self) -> bytes:
        stored = {name: getattr(self, name) for name in ("labels", "responses", "seconds")}
        return json.dumps({**stored, "cancelled": sorted(self.cancelled), "events": self._events}).encode()

    @property
    def replaying(self) -> bool:
        return bool(self._missing)

    def call(self, key: str, label: str) -> bool:
        """Returns whether it repeats a recorded call. Raises Diverged.

        New results are withheld until the replay is complete, so a deterministic task has no reason for a new call
        before that.
        """
        if key in self.labels:
            self._missing.pop((CALL, key), None)
            return True
        if missing := self._missing_calls():
            if same := next((each for each in missing if self.labels[each] == label), None):
                raise Diverged(f"{self._name(same)} now has other inputs")
            raise Diverged(f"it made a call to {label} instead of {self._name(missing[0])}")
        self.labels[key] = label
        self._events.append((CALL, key))
        return False

    def next_end(self) -> str | None:
        """During a replay, the call that returns next; None if the task has to make a call first."""
        kind, key = next(iter(self._missing))
        return key if kind == END else None

    def end(self, key: str) -> None:
        if (END, key) in self._missing:
            del self._missing[END, key]
        else:
            self._events.append((END, key))

    def cancel(self, key: str) -> None:
        self._missing.pop((END, key), None)
        self.cancelled.add(key)

    def advance(self, finished: set[str]) -> bool:
        """For a replay that is stuck: let one of the `finished` calls return out of order, if it had returned."""
        event = next((each for each in self._missing if each[0] == END and each[1] in finished), None)
        if event is not None:
            self._missing.move_to_end(event, last=False)
        return event is not None

    def omission(self) -> str:
        """The first recorded event that has not happened again, for a message."""
        missing = self._missing_calls()
        if missing:
            return f"it did not repeat {self._name(missing[0])}"
        return f"it did not wait for {self._name(next(iter(self._missing))[1])}" if self._missing else ""

    def _missing_calls(self) -> list[str]:
        return [key for kind, key in self._missing if kind == CALL]

    def _name(self, key: str) -> str:
        return f"call {list(self.labels).index(key) + 1} to {self.labels[key]}"
