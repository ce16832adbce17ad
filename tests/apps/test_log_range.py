"""`--since` and `--tail` of an app's log."""

import datetime as dt

import pytest

from wingbeat.apps import log_range
from wingbeat.apps.backend import ReplicaLogLine
from wingbeat.apps.local import logs
from wingbeat.apps.log_range import LogRange
from wingbeat.cli.app_logs import parse_since
from wingbeat.cli.errors import CliError
from wingbeat.control.rpc.errors import InvalidRequest


def at(second):
    return dt.datetime.fromtimestamp(second, dt.UTC)


class Files:
    """The log files of two replicas, which print in turn for 6,000 seconds. Following adds `later`."""

    def __init__(self, folder):
        self.folder, self.later = folder, []
        for start, name in enumerate("ab"):
            lines = (f"{second * 10**6} U {second} {'x' * 400}\n" for second in range(start, 6000, 2))
            logs.log_of(folder, name).write_text("".join(lines))

    async def logs(self, app, *, replica="", follow=False, tail=1000):
        for line in logs.last_lines(self.folder, ["a", "b"], tail) + (self.later if follow else []):
            yield line

    async def read(self, follow=False, **part):
        return [line.text.split()[0] async for line in LogRange(**part).lines(self, None, "", follow=follow)]


@pytest.mark.parametrize(
    ("part", "first"),
    [
        ({"tail": 3}, 5997),
        ({"tail": 0}, 6000),
        ({"tail": 5000}, 1000),
        ({"tail": 9000}, 0),
        ({"since": at(7)}, 7),
        ({"since": at(5990), "tail": 100}, 5990),
        ({"since": at(7), "tail": 2}, 5998),
    ],
)
async def test_the_range_covers_all_replicas_and_following_continues_it(tmp_path, part, first):
    files, expected = Files(tmp_path), list(map(str, range(first, 6000)))
    files.later = [ReplicaLogLine("b", at(5999), "same-time"), ReplicaLogLine("c", at(6001), "new")]
    assert await files.read(**part) == expected
    assert await files.read(follow=True, **part) == [*expected, "same-time", "new"]


async def test_lines_beyond_the_limit_are_not_dropped_silently(tmp_path, monkeypatch):
    monkeypatch.setattr(log_range, "MAX_LINES", 2000)
    assert (await Files(tmp_path).read(since=at(0)))[:3] == ["earlier", "earlier", "2000"]


@pytest.mark.parametrize(("name", "value"), [("tail", "-1"), ("tail", "x"), ("since", "2026-01-01"), ("since", "10m")])
def test_the_server_refuses_a_bad_range(name, value):
    with pytest.raises(InvalidRequest):
        LogRange.of({f"x-wingbeat-{name}": value})


def test_since_is_a_duration_or_a_time():
    before = dt.datetime.now(dt.UTC)
    assert before <= parse_since("1h30m") + dt.timedelta(minutes=90) <= dt.datetime.now(dt.UTC)
    assert parse_since("1970-01-01T02:00:05+02:00") == parse_since("1970-01-01T00:00:05Z") == at(5)
    assert parse_since("2026-05-01 14:30") == dt.datetime(2026, 5, 1, 14, 30).astimezone()
    for text in ("yesterday", "-5m", "999999999d", "14:30"):
        with pytest.raises(CliError, match="invalid --since"):
            parse_since(text)


def test_ten_digits_are_a_unix_time():
    assert parse_since("1798829640") == dt.datetime(2027, 1, 1, 18, 54, tzinfo=dt.UTC)
