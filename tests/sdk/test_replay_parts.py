"""The journal, the history and the comparison of inputs, without a server."""

import gc
import os
import pickle
import random
import shutil
import subprocess
import sys
import time
import types
from pathlib import Path

import flyte.errors
import flyte.storage
import pytest

from wingbeat.sdk.replay import local_files, traces
from wingbeat.sdk.replay.comparison import Comparison, Pickled, describe, view_digest
from wingbeat.sdk.replay.history import Folders, History, Record
from wingbeat.sdk.replay.journal import Journal
from wingbeat.sdk.replay.local_files import LocalFiles, WorkingFolder, left_by
from wingbeat.sdk.replay.pickles import dump
from wingbeat.sdk.runtime.secret_values import masked


async def launch(folder, generation, *names):
    journal = Journal(str(folder), generation)
    journal.append("launch", attempt=1, read=len(await journal.load()))
    for name in names:
        journal.append("call", name=name, label="task t")
    await journal.commit()
    return journal


async def calls(folder):
    return [name for _, name in History(await Journal(str(folder), 99).load()).events]


async def test_a_journal_that_is_cut_anywhere_reads_as_a_prefix(tmp_path):
    await launch(folder := tmp_path / "journal-1", 0, *"abc")
    whole, seen = (folder / "0-0.jsonl").read_bytes(), set()
    for size in range(len(whole) + 1):
        (folder / "0-0.jsonl").write_bytes(whole[:size] + bytes(size % 3))
        seen.add("".join(await calls(folder)))
    assert seen == {"", "a", "ab", "abc"}


async def test_what_a_lost_launch_writes_after_its_successor_has_started_is_ignored(tmp_path):
    lost = await launch(folder := tmp_path / "journal-1", 0, "a")
    await launch(folder, 10, "c")
    lost.append("call", name="b", label="task t")
    await lost.commit()
    assert await calls(folder) == ["a", "c"]


@pytest.fixture(params=["folder", "bucket"])
def outage(request, tmp_path, monkeypatch):
    """A journal with one call, whose storage refuses the next `outage.writes`."""
    folder = str(tmp_path) if request.param == "folder" else f"memory://bucket/{tmp_path.name}"
    outage = types.SimpleNamespace(journal=Journal(f"{folder}/journal-1", 0), writes=0)
    owner, name = (os, "pwrite") if request.param == "folder" else (flyte.storage, "put_stream")
    original = getattr(owner, name)

    def write(*args, **kwargs):
        if outage.writes:
            outage.writes -= 1
            raise OSError("on purpose")
        return original(*args, **kwargs)

    monkeypatch.setattr(owner, name, write)
    monkeypatch.setattr("wingbeat.sdk.replay.journal.RETRY_SECONDS", 0)
    outage.journal.append("call", name="a", label="task t")
    return outage


async def test_a_commit_outlasts_a_brief_outage_of_the_storage_and_logs_it_once(outage, capsys):
    outage.writes = 3
    await outage.journal.commit()
    assert (outage.journal.problem, await calls(outage.journal.folder)) == ("", ["a"])
    assert capsys.readouterr().err.count("waits for the storage") == 1


async def test_a_commit_ends_with_a_system_failure_if_the_outage_lasts(outage, monkeypatch):
    monkeypatch.setattr("wingbeat.sdk.replay.journal.PATIENCE_SECONDS", 0)
    outage.writes = 1
    with pytest.raises(flyte.errors.RuntimeSystemError, match="journal-1: on purpose") as raised:
        await outage.journal.commit()
    assert raised.value.code == "ReplayUnavailable"
    await outage.journal.commit()
    assert await calls(outage.journal.folder) == ["a"]


def test_equal_calls_get_the_records_of_their_own_branches_in_any_order():
    entries = [{"kind": "call", "name": name, "label": "t", "digest": "d", "branch": name} for name in "abcdef"]
    history = History(entries)
    for branch in random.Random(1).sample("abcdef", 6):
        record = history.equal(Record("", "t", digest="d", branch=branch))
        assert history.untaken.pop(record.name).branch == branch
    assert history.equal(Record("", "t", digest="d", branch="a")) is None


def store(raw_data, files):
    folder = raw_data / "1" / os.urandom(16).hex()
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content)
    return str(folder)


@pytest.mark.parametrize(
    ("other", "same"),
    [
        ({"d/a": "1", "d/b/c": "2"}, True),
        ({"d/a": "1", "d/b/c": "3"}, False),
        ({"d/a": "2", "d/b/c": "1"}, False),
        ({"d/a": "1", "d/c": "2"}, False),
        ({"d/a": "1"}, False),
        ({}, False),
    ],
)
async def test_stored_data_is_compared_by_names_and_bytes_wherever_its_path_is(tmp_path, other, same):
    comparison = Comparison(str(tmp_path))
    paths = [store(tmp_path, files) for files in ({"d/a": "1", "d/b/c": "2"}, other)]
    for wrap in (str, lambda path: [{"k": f"--data {path}/d"}], lambda path: Pickled(pickle.dumps({path}))):
        old, new = [view_digest(await comparison.view({"x": wrap(path)}, unpickle=True)) for path in paths]
        assert (old == new) is same


async def test_tracebacks_differ_by_their_errors_and_not_by_their_frames(tmp_path):
    def text(file, error):
        return f'Traceback (most recent call last):\n  File "{file}", line 3, in f\n    g()\n    ^^^\n{error}\n'

    texts = text("/a/f.py", "E: 1"), text("/b/f.py", "E: 1"), text("/a/f.py", "E: 2")
    first, moved, other = [await Comparison(str(tmp_path)).view({"x": each}) for each in texts]
    assert first == moved != other


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"a": 1, "b": 2}, {"a": 1, "b": 3}, "`b` was 2, and is now 3"),
        ({"a": {"k": (1, 2)}}, {"a": {"k": (2, 1)}}, "`a['k']` was [1, 2], and is now [2, 1]"),
        ({"a": tuple(range(99))}, {"a": (*range(98), 0)}, "`a[98]` was 98, and is now 0"),
        ({"a": "x" * 999 + "1"}, {"a": "x" * 999 + "2"}, f"`a` was ...{'x' * 60}1', and is now ...{'x' * 60}2'"),
        ({"a": "hunter2 1"}, {"a": "hunter2 2"}, "`a` was '*** 1', and is now '*** 2'"),
        ({"a": "rotated"}, {"a": "hunter2"}, "`a` was ***, and is now '***'"),
    ],
)
def test_a_difference_shows_both_values_without_secrets(old, new, expected):
    assert describe(old, new, lambda text: masked(text, {b"hunter2"})) == expected


def test_new_files_are_found_once_however_soon_they_follow_a_scan(tmp_path):
    (tmp_path / "old" / "deep").mkdir(parents=True)
    folder = WorkingFolder(tmp_path)
    for name in ("a", "old/deep/b", "new/c", "new/.d"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
        (hidden := (tmp_path / name).with_name(".cache")).mkdir(exist_ok=True)
        (hidden / "entry").touch()
        assert (folder.changes(), folder.changes()) == (([name], []), ([], []))
    shutil.rmtree(tmp_path / "old")
    (tmp_path / "a").write_text("more")
    assert folder.changes() == ([], ["a"])


def test_a_trace_leaves_the_files_that_it_has_not_stored(tmp_path):
    started, raw_data = time.time(), "s3://bucket/raw"
    (tmp_path / "named").touch()
    result = {"stored": f"{raw_data}/1/00/report.txt", "local": [tmp_path / "named", "/usr"]}
    assert left_by(result, ["report.txt", "rows.csv"], started, raw_data, Folders(str(tmp_path))) == [
        "rows.csv",
        f"{tmp_path}/named",
    ]


def test_a_result_above_the_limit_is_not_copied(monkeypatch):
    monkeypatch.setattr(traces, "LARGEST", 2**20)
    with traces._Spool(traces.INLINE) as file, pytest.raises(ValueError, match="larger than 1 MiB"):
        dump([bytes(2**19), pickle.PickleBuffer(bytes(2**19))], file)


def test_a_file_counts_for_all_running_traces_unless_it_is_scratch_space(tmp_path):
    for name in ("cwd", "tmp", "tmp/tmp_of_task"):
        (tmp_path / name).mkdir()
    files = LocalFiles(Folders(str(tmp_path / "cwd"), str(tmp_path / "tmp")), "/storage")
    files.begin("first", ())
    files.begin("second", ())
    for name in ("tmp/tmp_of_task/rows", "tmp/tmp_scratch.csv", "cwd/brief"):
        (tmp_path / name).touch()
    files.begin("late", ())
    (tmp_path / "cwd/brief").unlink()
    assert files.end("first") == files.end("second") == (["$TMPDIR/tmp_of_task/rows"], [])
    assert files.end("late") == ([], [])


def test_what_a_trace_writes_in_a_large_tree_is_noticed_beyond_the_watched_files_and_folders(tmp_path):
    names = sorted(f"{number}/rows" for number in range(300))
    for name in (*names, ".cache/entry"):
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).write_text("1")
    files = LocalFiles(Folders(str(tmp_path)), "/storage")
    files.begin("reads", ())
    for name in names:
        (tmp_path / name).open("r+").close()
        (tmp_path / f"{name}.log").write_text("read")
        (tmp_path / f"{name}.log").unlink()
    (tmp_path / ".cache/entry").write_text("22")
    assert files.end("reads") == ([], [])
    files.begin("writes", ())
    for name in names[:150]:
        (tmp_path / name).write_text("22")
    for name in names[150:]:
        (tmp_path / "part").write_text("22")
        (tmp_path / "part").replace(tmp_path / name)
    for name in names:
        (tmp_path / f"{name}2").write_text("1")
    assert [sorted(each) for each in files.end("writes")] == [[f"{name}2" for name in names], names]


@pytest.mark.parametrize("notified", [True, False])
def test_what_native_code_writes_in_a_large_tree_is_noticed(tmp_path, monkeypatch, notified, starts_processes):
    monkeypatch.setattr(local_files, "POLL_BUDGET", 2000)  # It changes to inotify during the first trace.
    if not notified:
        monkeypatch.setattr(sys, "platform", "darwin")
    names = sorted(f"{number}/rows" for number in range(600))
    for name in names:
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).write_text("1")
    files = LocalFiles(Folders(str(tmp_path)), "/storage")

    def left_by_shell(script):
        files.begin("trace", ())
        subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
        return files.end("trace")

    assert left_by_shell("cat */rows > scratch; rm scratch") == ([], [])
    assert left_by_shell("for each in */rows; do echo >> $each; done") == ([], names)
    assert left_by_shell("mkdir -p 599/a/b; echo > 599/a/b/c") == (["599/a/b/c"], [])
    assert left_by_shell("echo >> 599/a/b/c") == ([], ["599/a/b/c"])
    assert left_by_shell("mv 7 .old; mkdir 7; echo other > 7/rows") == ([], ["7/rows"])
    assert left_by_shell("echo >> 7/rows") == ([], ["7/rows"])
    flood = "n=0; while [ $n -lt 9000 ]; do echo >> 1/rows; echo >> 2/rows; n=$((n + 1)); done; echo >> 3/rows"
    assert left_by_shell(flood) == ([], ["1/rows", "2/rows", "3/rows"])


@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
def test_only_many_traces_in_a_large_tree_take_an_inotify_instance_and_then_look_at_no_file(tmp_path, monkeypatch):
    def instances():
        return sum(link.resolve().name == "anon_inode:inotify" for link in Path("/proc/self/fd").iterdir())

    def trace(count):
        for _ in range(count):
            files.begin("earlier", ())
            files.end("earlier")

    for number in range(1000):
        (tmp_path / str(number)).write_text("1")
    gc.collect()
    before, files = instances(), LocalFiles(Folders(str(tmp_path)), "/storage")
    trace(10)
    assert instances() == before
    trace(50)
    files.begin("first", ())
    monkeypatch.setattr(local_files, "_version", lambda path: pytest.fail(f"it has looked at {path}"))
    (tmp_path / "1").read_text()
    assert files.end("first") == ([], [])
