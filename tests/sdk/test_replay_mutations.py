"""What counts as a trace's change of its arguments or variables."""

import contextvars
import functools
import logging
import os
import threading

import numpy as np
import pandas as pd
import pydantic
import pytest

from wingbeat.sdk.replay.mutations import Snapshot


class Chat(pydantic.BaseModel):
    messages: list[str] = []


class Agent:
    calls = 0

    def __init__(self):
        self.lock, self.itself, self.cost = threading.Lock(), self, 0

    @functools.cached_property
    def client(self):
        return object()

    def count(self):
        Agent.calls += 1


def frame():
    return pd.DataFrame({"n": [1, 2], "name": ["a", "b"]})


@pytest.mark.parametrize(
    ("make", "read", "write"),
    [
        (lambda: {"a": [1]}, str, lambda value: value["a"].append(2)),
        (Chat, Chat.model_dump, lambda chat: chat.messages.append("reply")),
        (Agent, lambda agent: agent.client, lambda agent: setattr(agent, "cost", 3)),
        (frame, lambda rows: (rows.describe(), rows["n"].sum(), rows.values), lambda rows: rows.pop("n")),
        (lambda: np.zeros((1000, 100), order="F"), np.sum, lambda array: array.put(-1, 1)),
    ],
)
def test_writing_to_an_argument_is_a_change_and_reading_it_is_not(make, read, write):
    snapshot = Snapshot(lambda number, data: None, (1, value := make()), {})
    read(value)
    assert snapshot.changed_argument() == ""
    write(value)
    assert snapshot.changed_argument() == "data"


AGENT, MODEL, ROWS, TOTAL = Agent(), contextvars.ContextVar("model"), list(range(100_000)), 0
LOG, SLOTS, TABLE, MISSING = logging.getLogger(__name__), threading.Semaphore(100), frame(), float("nan")


def add():
    global TOTAL
    TOTAL += 1


@functools.cache
def settings():
    return {}


def configure():
    settings()["model"] = object()


def closure():
    seen = set()
    return lambda: seen.add(object())


@pytest.mark.parametrize(
    ("trace", "name"),
    [
        (lambda: [add() for _ in range(2)], "TOTAL"),
        (lambda: ROWS.append(1), "ROWS"),
        (lambda: MODEL.set("large"), "MODEL"),
        (lambda: [AGENT.count()], "calls"),
        (lambda: os.environ.update(TENANT="b"), "environ"),
        (configure, "settings()"),
        (closure(), "seen"),
        (lambda: (LOG.debug("x"), SLOTS.acquire(), TABLE["n"].sum(), AGENT.client, MISSING, len(ROWS)), ""),
    ],
)
def test_a_changed_variable_is_named_but_the_use_of_a_library_object_is_not(trace, name, monkeypatch):
    monkeypatch.setenv("TENANT", "a")
    snapshot = Snapshot(trace, (), {})
    trace()
    assert snapshot.changed_variable() == name
