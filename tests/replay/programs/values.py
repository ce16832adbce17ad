"""Values of each type that tasks pass, all derived from a text, and the warm workers that children run in."""

import dataclasses
import datetime as dt
import json
import random
import tempfile
import zlib
from pathlib import Path

import flyte
import numpy as np
import pandas as pd
from flyte.io import Dir, File
from ledger import note

SMALL = flyte.Resources(cpu="10m", memory="500Mi")
workers = flyte.TaskEnvironment(
    "workers", resources=SMALL, reusable=flyte.ReusePolicy(replicas=1, concurrency=200, idle_ttl=600)
)
sync_workers = flyte.TaskEnvironment(
    "sync_workers", resources=SMALL, reusable=flyte.ReusePolicy(replicas=(1, 32), idle_ttl=600)
)


class Model:
    """The SDK pickles it."""

    def __init__(self, text):
        self.weights = scores(text)

    def __repr__(self):
        return f"Model({self.weights})"


@dataclasses.dataclass
class Report:
    title: str
    file: File


def number(text):
    return zlib.crc32(text.encode())


def short(text):
    return f"{number(text):08x}"


def scores(text):
    """In an order of its own, which is not that of the keys."""
    names = random.Random(text).sample(["xgb", "rf", "mlp", "ada", "knn", "svm"], 6)
    return {name: 1 / rank for rank, name in enumerate(names, 1)}


def frame(text):
    return pd.DataFrame({"n": [number(text), 2, 3], "word": [short(text), "b", "c"]})


def array(text):
    """800 kB, which the SDK stores in a file."""
    return np.arange(100_000, dtype=np.float64) + number(text)


def moment(text):
    return dt.datetime(2020, 1, 1) + dt.timedelta(seconds=number(text) % 10**8, microseconds=7)


def local_folder(text):
    """Another path in each launch, with the same content."""
    folder = Path(tempfile.mkdtemp())
    (folder / "sub").mkdir()
    (folder / "a.txt").write_text(short(text))
    (folder / "sub" / "b.txt").write_text(short(text * 2))
    return str(folder)


def local_file(text):
    with tempfile.NamedTemporaryFile("w", suffix=".txt", delete=False) as file:
        file.write(short(text))
    return file.name


def describe(value):
    """What a parent can see of a value without reading stored files."""
    if isinstance(value, File | Dir):
        return type(value).__name__
    if isinstance(value, Report):
        return f"Report({value.title})"
    if isinstance(value, pd.DataFrame):
        return value.to_json()
    if isinstance(value, np.ndarray):
        return f"{value.shape} {zlib.crc32(value.tobytes())}"
    if isinstance(value, list | tuple):
        return f"{type(value).__name__}({', '.join(map(describe, value))})"
    if isinstance(value, Exception):
        return f"{type(value).__name__}({getattr(value, 'code', value.args)})"
    return repr(value)


def content(value):
    """What a child reads of its input."""
    if isinstance(value, File):
        with value.open_sync("rb") as file:
            return bytes(file.read()).decode("latin-1")
    if isinstance(value, Dir):
        return " ".join(sorted(map(content, value.walk_sync())))
    if isinstance(value, Report):
        return f"{value.title} {content(value.file)}"
    if isinstance(value, list):
        return " ".join(map(content, value))
    return json.dumps(value, sort_keys=True) if isinstance(value, dict) else describe(value)


class Seen(dict):
    """The values that one launch of a parent has received, by label."""

    def __init__(self, folder):
        self._folder = folder

    def __call__(self, label, value):
        self[label] = describe(value)
        note(f"{self._folder}/{label}", "saw", self[label])
        return value

    def json(self):
        return json.dumps(self, sort_keys=True)
