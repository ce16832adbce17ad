"""Uploads go in blocks, and report their progress on a terminal."""

import hashlib
import io
import os
import re
import sys
from pathlib import Path

import pytest
from tests.support.terminal import Terminal

from wingbeat.sdk.client import blocks
from wingbeat.sdk.client.progress import Progress

PROGRAMS = Path(__file__).with_name("programs")
WITH_A_MODEL = """
import flyte
from wingbeat.sdk.client import progress

progress.MIN_SECONDS = 0
env = flyte.TaskEnvironment(name="model", include=["model.bin"])

@env.task
async def main() -> int:
    return 7
"""
PROGRESS = re.compile(r"Uploading '[\w.]+\.tar\.gz': (\d\.\d) of 3\.0 MB")


@pytest.mark.client
@pytest.mark.timeout(300)
def test_each_kind_of_value_is_sent_in_blocks(served, tmp_path):
    server, config = served
    result = server.run(sys.executable, PROGRAMS / "blocks.py", config, cwd=tmp_path, TMPDIR=str(tmp_path), timeout=280)
    assert "all checked" in result.out
    assert "Uploading '" not in result.text


@pytest.mark.client
@pytest.mark.parametrize("command", ["flyte --config {} deploy model.py env", "wingbeat run --config {} model.py main"])
def test_a_terminal_shows_the_progress_of_a_bundle_on_lines_of_its_own(served, tmp_path, command):
    server, config = served
    (tmp_path / "model.py").write_text(WITH_A_MODEL)
    (tmp_path / "model.bin").write_bytes(os.urandom(3_000_000))
    with Terminal(command.format(config).split(), server.env, tmp_path, columns=120) as terminal:
        assert terminal.wait() == 0, terminal.text
    lines = [line for line in terminal.text.splitlines() if "Uploading '" in line]
    assert [(found := PROGRESS.fullmatch(line)) and found[1] for line in lines] == ["1.0", "2.1", "3.0"], terminal.text


class Screen(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("stream", "seconds_per_megabyte", "shown"),
    [
        (Screen, 0.001, []),
        (Screen, 1 / 32, [32, 64, 96, 100]),
        (Screen, 1, list(range(10, 101, 10))),
        (Screen, 30, list(range(1, 101))),
        (io.StringIO, 30, []),
    ],
)
def test_progress_is_shown_for_slow_uploads_on_a_terminal(stream, seconds_per_megabyte, shown, monkeypatch):
    monkeypatch.setattr(sys, "stderr", stream())
    progress = Progress("a\x1b[2J", 100_000_000, (step * seconds_per_megabyte for step in range(101)).__next__)
    for _ in range(100):
        progress.advance(1_000_000)
    assert sys.stderr.getvalue().splitlines() == [f"Uploading 'a\\x1b[2J': {each}.0 of 100.0 MB" for each in shown]


async def test_a_failed_attempt_does_not_count_as_progress(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "stderr", Screen())
    (tmp_path / "a").write_bytes(bytes(2_000_000))
    body = blocks._Body(tmp_path / "a", Progress("a", 2_000_000, iter(range(100)).__next__))
    for _ in range(2):
        async with body:
            assert [len(block) async for block in body] == [blocks.BLOCK, 2_000_000 - blocks.BLOCK]
    assert re.findall(r": (\S+) of", sys.stderr.getvalue()) == ["1.0", "2.0", "1.0", "2.0"]


@pytest.mark.parametrize("size", [0, 1, blocks.BLOCK, 2 * blocks.BLOCK + 1])
def test_a_file_is_hashed_as_the_sdk_expects(tmp_path, size):
    (tmp_path / "a").write_bytes(content := os.urandom(size))
    digest = hashlib.md5(content)
    assert blocks.hash_file(tmp_path / "a") == (digest.digest(), digest.hexdigest(), size)
