"""Deletes and truncates random files between runs. Each run must then be right, or name a damaged file."""

import os
import random
import re
import stat
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

import obstore
from tests.support.server import Server

PROGRAMS = Path(__file__).with_name("programs")
SEEDS = [int(seed) for seed in os.environ.get("PURGE_SEEDS", "1").split()]
HARVEST = ("harvest.py", "main", "--given", "given.txt", "--factor", "2")
HARVESTED = [120, 30, 5, 7, 40, 20, 14, 100, 3000, 2]
IMAGED = ("imaged.py", "main")
WORDS = ["1.0 million", "3.0 kB", "2nd"]


class Files(Protocol):
    """Stored files, reached without Wingbeat."""

    def sizes(self) -> dict[str, int]: ...

    def damage(self, name: str, keep: int | None) -> None:
        """Truncate the file to `keep` bytes, or delete it."""


class Folder:
    """The files below `root` that match `pattern`. Like a site's cleaner, it overrides their modes."""

    def __init__(self, root: Path, pattern: str = "**/*") -> None:
        self._root, self._pattern = root, pattern

    def sizes(self) -> dict[str, int]:
        paths = (path for path in self._root.glob(self._pattern) if path.is_file() and not path.is_symlink())
        return {str(path.relative_to(self._root)): path.stat().st_size for path in paths}

    def damage(self, name: str, keep: int | None) -> None:
        path = self._root / name
        changed = path.parent if keep is None else path
        mode = stat.S_IMODE(changed.stat().st_mode)
        changed.chmod(mode | stat.S_IWUSR)
        path.unlink() if keep is None else os.truncate(path, keep)
        changed.chmod(mode)


class Prefix:
    """The objects of an obstore store."""

    def __init__(self, store) -> None:
        self._store = store

    def sizes(self) -> dict[str, int]:
        return {each["path"]: each["size"] for each in obstore.list(self._store).collect()}

    def damage(self, name: str, keep: int | None) -> None:
        if keep is None:
            obstore.delete(self._store, name)
        else:
            obstore.put(self._store, name, bytes(obstore.get(self._store, name).bytes())[:keep])


class Purge:
    """One seeded history of a server's files. `damaged` has every file that it has touched."""

    def __init__(self, server: Server, seed: int) -> None:
        self._server, self._random, self._runs = server, random.Random(seed), 0
        self.damaged: set[str] = set()
        self.error = ""

    def damage(self, files: Files, share: float) -> None:
        """At least one file. Generated names are masked in the order, so that a seed picks the same kinds."""
        sizes = files.sizes()
        names = sorted(sizes, key=lambda name: (re.sub(r"^\w\w/|[0-9a-z]{20,}", "", name), sizes[name]))
        for name in self._random.sample(names, max(1, round(share * len(names)))):
            files.damage(name, self._random.choice([None, None, 0, int(self._random.random() * sizes[name])]))
            self.damaged.add(name)

    def run(self, command: str, *arguments: str, expected: list) -> str:
        """The run's name if it is right, and empty if its error names a damaged file."""
        self._runs += 1
        name = f"run{self._runs}"
        started = self._server.flyte(command, "--name", name, *arguments, check=False)
        error = started.text
        if started.code == 0 and f"/runs/{name}" in re.sub(r"[\s│]+", "", error):
            done = self._server.finish(name, 300)
            if done["phase"] == "SUCCEEDED":
                assert done["outputs"] == [expected], (name, sorted(self.damaged))
                return name
            error = done["root"]["error"]["message"]
        self.error, unwrapped = error, re.sub(r"[\s│]+", "", error)
        if re.search("(in|out)puts are no longer in storage", error):  # The SDK prints this in place of our message.
            error = self._server.flyte("get", "io", arguments[0], check=False).text
            unwrapped = re.sub(r"[\s│]+", "", error)
        assert any(file in unwrapped for file in self.damaged), f"{name}: {error}\n{sorted(self.damaged)}"
        return ""

    def harvest(self, rounds: int, damage: Callable[[], None]) -> None:
        """New runs alternate with recoveries. After an error, what the messages advise must help."""
        last = self.run("run", *HARVEST, expected=HARVESTED)
        for number in range(rounds):
            damage()
            command: Iterable[str] = ("rerun", last, "--recover") if number % 2 else ("run", *HARVEST)
            if not (last := self.run(*command, expected=HARVESTED)):
                self._server.flyte("delete", "local-cache")
                last = self.run("run", *HARVEST, expected=HARVESTED)
                assert last, self.error
