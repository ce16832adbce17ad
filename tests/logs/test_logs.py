"""Paging, resuming and joining logs, on archives in a storage folder."""

import datetime as dt

import pytest

from wingbeat.logs import Cursor, Log, LogLine, LogUnavailable, PageRequest, files, launches
from wingbeat.logs.archive import JobLogs, format_line
from wingbeat.logs.launches import Launch, LaunchesLog
from wingbeat.logs.shared import MARK, log_number
from wingbeat.machine.forkserver.output import MAX_LINE
from wingbeat.resources import RunId
from wingbeat.storage import FolderStorage

ID = RunId("local", "p", "d", "r").action("a0")
START = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)


def line(text, seconds=0.0, originator="user", complete=True):
    return LogLine(START + dt.timedelta(seconds=seconds), originator, text, complete)


class Listed(Log):
    """Serves its lines as a kubelet does, and then fails if it has a problem."""

    def __init__(self, *lines, problem=""):
        self.lines, self.problem = list(lines), problem

    async def read(self, *, tail=None, since=None):
        for each in self.lines[-tail if tail else 0 :]:
            if since is None or each.timestamp >= since.replace(microsecond=0):
                yield each
        if self.problem:
            raise LogUnavailable(self.problem)


async def texts(lines):
    return [each.text async for each in lines]


@pytest.fixture
def archive(tmp_path):
    return JobLogs(FolderStorage(tmp_path))


async def test_archives_of_the_previous_release_are_read_before_later_launches(archive, tmp_path):
    folder = tmp_path / "logs/local/p/d/r/a0"
    folder.mkdir(parents=True)
    number = log_number(ID, 2)
    marked = [
        f"{MARK}open {number} 0 r/a0/2",
        f"{MARK}line {number} mine",
        f"{MARK}line 7 not",
        f"{MARK}close {number} ",
    ]
    for name, lines in {"1.log": ["old"], "1.worker.log": ["worker"], "11.log": ["other"], "2.log": marked}.items():
        (folder / name).write_text("".join(f"2026-01-02T03:04:05.000000000Z {each}\n" for each in lines))
    for pod, generation in (("b", 10), ("z", 9)):
        data = format_line(line(f"in {pod}")) + b"\n"
        await archive.put_launch(ID, 1, data, pod=pod, started=START, generation=generation)
    assert await texts(archive.read(ID, 1)) == ["old", "relaunched in pod z", "in z", "relaunched in pod b", "in b"]
    assert await texts(archive.read(ID, 2)) == ["mine"]
    assert not await archive.available(ID, 3)


async def test_an_archive_keeps_system_lines_and_pieces(archive):
    lines = [line("note", 1, "system"), line("par", 2, complete=False), line("t", 3), line("", 4)]
    await archive.put_launch(ID, 1, b"".join(format_line(each) + b"\n" for each in lines), pod="p", started=START)
    assert [each async for each in archive.read(ID, 1)] == lines


async def test_pages_cover_all_launches_once_in_both_directions_also_where_times_are_equal():
    async def found():
        return [
            Launch(
                START + dt.timedelta(seconds=at),
                name,
                [Listed(*(line(f"{name}{n}", at + n // 50) for n in range(300)))],
            )
            for name, at in (("a", 0), ("b", 60))
        ]

    log = LaunchesLog(found)
    whole = await texts(log.read())
    backward, more = await log.page(PageRequest(7))
    while more:
        entries, more = await log.page(PageRequest(90, before=backward[0][0]))
        backward = entries + backward
    forward, more = await log.page(PageRequest(90, start=0))
    while more:
        entries, more = await log.page(PageRequest(90, start=forward[-1][0] + 1))
        forward += entries
    assert forward == backward and [each.text for _, each in forward] == whole and len(whole) == 601
    assert [each.text for _, each in (await log.page(PageRequest(9, search="A29"))).entries][-1] == "a299"


async def test_a_cursor_resumes_within_a_second():
    log, cursor = Listed(line("a", 0.5), line("b", 1.5), line("c", 1.5)), Cursor()
    assert await texts(cursor.unread(log.read())) == ["a", "b", "c"]
    log.lines += [line("d", 1.5), line("e", 2)]
    assert await texts(cursor.unread(log.read(since=cursor.since))) == ["d", "e"]
    assert await texts(cursor.unread(log.read())) == []


async def test_a_followed_log_reports_an_outage_once_and_goes_on_without_repeats(monkeypatch):
    monkeypatch.setattr(launches, "POLL_SECONDS", 0)
    broken, healed = Listed(line("a"), problem="no route"), Listed(line("a"), line("b"))
    script = [[Launch(START, "p", [copy], ended=False)] for copy in (broken, broken)]
    script.append([Launch(START, "p", [broken, healed]), Launch(START, "q", [Listed(line("c"))])])

    async def found():
        return script.pop(0)

    async def ended():
        return len(script) == 1

    lines = await texts(LaunchesLog(found, ended).follow())
    assert lines == ["a", "the log of pod p is unavailable: no route", "b", "relaunched in pod q", "c"]


def test_the_reader_of_files_knows_where_the_writer_cuts_lines():
    assert files.MAX_LINE == MAX_LINE
