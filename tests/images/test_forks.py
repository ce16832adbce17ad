"""Work that forks share has the results and errors of one process, and leaves no process behind."""

import base64
import errno
import hashlib
import os
import random
import signal
import time
from pathlib import Path

import pytest

from wingbeat.images import file_store, protection
from wingbeat.images.failures import BuildFailed
from wingbeat.images.file_store import FileStore
from wingbeat.images.forks import MAX_BATCHES, map_in_forks

pytestmark = pytest.mark.usefixtures("starts_processes")


def in_a_fork(tmp_path, action):
    """Work in which this process waits until a fork has begun `action`."""
    parent, begun = os.getpid(), tmp_path / "begun"

    def work(batch):
        if os.getpid() != parent:
            (tmp_path / "pid").write_text(str(os.getpid()))
            (tmp_path / "pid").rename(begun)
            action()
        while not begun.exists():
            time.sleep(0.005)
        return batch

    return work


def is_gone(tmp_path):
    return not Path("/proc", (tmp_path / "begun").read_text()).exists()


@pytest.mark.parametrize("forks", [0, 3])
def test_each_batch_is_done_once(forks):
    results = map_in_forks(lambda number: (number, "x" * 1000), range(MAX_BATCHES), forks)
    assert sorted(number for number, _ in results) == list(range(MAX_BATCHES))


@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "full", "a.py"), BuildFailed("changed", "Code")])
def test_an_error_in_a_fork_is_raised(tmp_path, error):
    def fail():
        raise error

    with pytest.raises(type(error)) as caught:
        list(map_in_forks(in_a_fork(tmp_path, fail), range(2), 1))
    assert (str(caught.value), vars(caught.value)) == (str(error), vars(error))
    assert is_gone(tmp_path)


def test_a_killed_fork_is_an_error(tmp_path):
    work = in_a_fork(tmp_path, lambda: os.kill(os.getpid(), signal.SIGKILL))
    with pytest.raises(ChildProcessError, match="exited with code -9"):
        list(map_in_forks(work, range(2), 1))


def test_closing_ends_the_forks(tmp_path):
    results = map_in_forks(in_a_fork(tmp_path, lambda: time.sleep(600)), range(2), 1)
    next(results)
    results.close()
    assert is_gone(tmp_path)


def test_this_process_does_all_if_it_cannot_fork(monkeypatch):
    def refuse():
        raise BlockingIOError

    monkeypatch.setattr(os, "fork", refuse)
    assert list(map_in_forks(str, range(3), 2)) == ["0", "1", "2"]


def test_forks_store_every_file_and_index_it(tmp_path, monkeypatch):
    monkeypatch.setattr(file_store, "_BATCH_COST", 1 << 19)
    monkeypatch.setattr(os, "cpu_count", lambda: 4)
    rng, store = random.Random(1), FileStore(tmp_path / "store" / "files")
    contents = {f"lib/{n}.py": rng.randbytes(rng.choice([0, 10, 70_000]) if n else 3 << 20) for n in range(300)}
    for folder in ("cache", "first", "second"):
        (tmp_path / folder / "lib").mkdir(parents=True)
    for place, content in contents.items():
        (tmp_path / "cache" / place).write_bytes(content)
        (tmp_path / "first" / place).symlink_to(tmp_path / "cache" / place)
        (tmp_path / "second" / place).hardlink_to(tmp_path / "cache" / place)

    def add(name):
        hashes, found = {}, protection.scan(tmp_path / name, read_only=True, follow=True)
        size = store.add(tmp_path / name, found.new, hashes=hashes)
        assert {place: (tmp_path / name / place).read_bytes() for place in contents} == contents
        digests = {place: base64.urlsafe_b64decode(text + "=") for place, text in hashes.items()}
        assert digests == {place: hashlib.sha256(content).digest() for place, content in contents.items()}
        return size

    assert add("first") == sum(file.stat().st_blocks * 512 for file in store.objects.iterdir())
    monkeypatch.setattr(file_store, "hash_file", None)  # The index has them all.
    assert add("second") == 0
    assert all((tmp_path / "first" / place).samefile(tmp_path / "second" / place) for place in contents)
