"""Stores a storage URI in each kind of place."""

import asyncio
import os
from dataclasses import dataclass
from pathlib import Path

import flyte
from flyte import artifacts
from flyte.io import Dir, File

env = flyte.TaskEnvironment(name="ledger", secrets=flyte.Secret(key="pin", as_env_var="PIN"))


@dataclass
class Entry:
    file: File


@env.task(cache="auto", produces_artifacts=True)
async def write(text: str) -> tuple[File, Dir]:
    Path("book").mkdir()
    Path("book/page.txt").write_text(text)
    page = await File.from_local("book/page.txt")
    return artifacts.new(page, artifacts.Metadata(name="page")), await Dir.from_local("book")


@env.task(cache="auto")
async def read(entry: Entry, book: Dir) -> str:
    return Path(entry.file.path).read_text() + Path(book.path, "page.txt").read_text()


@env.task
async def main(text: str) -> tuple[File, Dir, str]:
    print("balancing")
    page, book = await write(text)
    return page, book, await read(Entry(page), book) + str(int(os.environ["PIN"]) + 1)


@env.task
async def wait(file: File, folder: str) -> str:
    Path(folder, f"{os.getpid()}.pid").touch()
    while not Path(folder, "go").exists():
        await asyncio.sleep(0.05)
    return Path(file.path).read_text()


@env.task(triggers=flyte.Trigger(name="new-page", automation=flyte.OnArtifact(name="page"), inputs={"word": "seen"}))
async def notice(word: str) -> str:
    return word
