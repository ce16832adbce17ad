"""The views of a run, without a server: what they drop from logs, and how they cope with size and hostile text."""

import io
import re
from traceback import format_exception

import pytest
from rich.console import Console

from wingbeat.common.text import safe
from wingbeat.plugins.common.traceback import last_traceback
from wingbeat.sdk.client.following.build_log import ShortBuildView
from wingbeat.sdk.client.following.live import LiveView, render
from wingbeat.sdk.client.following.output import LogReader
from wingbeat.sdk.client.following.plain import PlainView
from wingbeat.sdk.client.following.tree import Line, Tree

REPORT = """\
[r][a0] [flyte] ERROR Action abc failed with error (msg): [code: "ValueError"
message: "no price\\nfor Paris"
kind: USER
recoverability: RECOVERABLE
]
mine 1
[r][a0] [flyte] ERROR Server reported failure for action abc, error: code: "ValueError"
message: "no price\\nfor Paris"
kind: USER

[r][a0] [flyte] WARNING mine 2
[r][a0] [flyte] ERROR Task failed with error: no price
for Paris
Traceback (most recent call last):
  File "/data/attempts/r/work/././jobs.py", line 8, in price
    return PRICES[city]
KeyError: 'Paris'

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/env/site-packages/flyte/_task.py", line 713, in execute
    v = await run_sync_in_thread(self.func, *args, **kwargs)
  File "/data/attempts/r/work/././jobs.py", line 25, in clean
    raise ValueError("no price") from e
ValueError: no price
for Paris
  mine 3
[flyte] ERROR Task jobs.clean failed with error: Error(err=code: "ValueError"
worker: "user"
, recoverable=True). Uploaded error to /data/error.pb
Traceback (most recent call last):
  mine 4""".splitlines()


def action(id, phase="running", parent="a0", name="", created=0, **more):
    ended = 2_000_000 if phase in ("succeeded", "failed") else None
    fields = {"id": id, "parent": "" if id == "a0" else parent, "name": name or id, "group": "", "phase": phase}
    times = {"created": created, "started": None if phase == "queued" else 1, "ended": ended}
    return {**fields, **times, "attempts": 1, "cached": False, "note": "", "logs": [], "warnings": [], **more}


def fan_out(phase_of, size=10_000):
    return [action(f"c{n}", phase_of(n), name="shard", created=n, note="Oops" * (n % 7 == 0)) for n in range(size)]


def test_only_the_sdks_reports_of_a_failure_are_dropped_also_across_pages():
    reader = LogReader()
    shown = [text for line in REPORT for _, text, _ in reader.read([(1, line, False, True)])]
    assert shown == ["mine 1", "[r][a0] [flyte] WARNING mine 2", "  mine 3", *REPORT[-2:]]


@pytest.mark.parametrize(
    "tail",
    [
        ["[flyte] WARNING Flyte runtime started for action abc with run name r", "allocating"],
        ["[r][abc] [flyte] WARNING slow", "[r][abc] [flyte] ERROR Server reported failure for action d", "allocating"],
    ],
)
def test_a_parents_report_is_dropped_although_it_quotes_the_log_of_a_killed_child(tail):
    lines = [
        *("[r][a0] [flyte] ERROR Task failed with error: it ran out of memory; its last lines:", *tail),
        *("Traceback (most recent call last):", '  File "flyte/_task.py", line 1, in execute'),
        *("flyte.errors.OOMError: it ran out of memory; its last lines:", *tail),
        *("mine 1", "[r][a0] [flyte] WARNING mine 2"),
    ]
    assert [text for _, text, _ in LogReader().read([(1, line, False, True) for line in lines])] == lines[-2:]


@pytest.mark.parametrize("message", ["x" * 200_000, "\n".join(f"row {n}" for n in range(5000))], ids=["long", "tall"])
def test_a_report_of_a_huge_exception_is_dropped_whole(message):
    log = (
        f"[flyte] ERROR Task failed with error: {message}\nTraceback (most recent call last):\n"
        f'  File "jobs.py", line 1, in f\nValueError: {message}\n'
        f'[flyte] ERROR Task f failed with error: Error(err=code: "ValueError"\nmessage: {message!r}\nkind: USER\n'
        f", recoverable=True)\n{'y' * 40_000}"
    )
    size = 8192
    pieces = [
        (1, x[at : at + size], False, at + size >= len(x)) for x in log.split("\n") for at in range(0, len(x), size)
    ]
    assert "".join(text for _, text, _ in LogReader().read(pieces)) == "y" * 40_000


def test_the_sdks_routine_warnings_in_a_job_are_not_shown():
    lines = [f"[flyte] WARNING Flyte runtime {what} for action a0 with run name r" for what in ("started", "completed")]
    assert list(LogReader().read([(1, line, False, True) for line in lines])) == []


def test_the_traceback_keeps_the_cause_that_the_view_drops():
    assert re.findall(r'File "(.*)", line (\d+)', last_traceback(REPORT[:-2])) == [("jobs.py", "8"), ("jobs.py", "25")]


def test_the_traceback_has_the_same_paths_in_a_sandbox():
    sandboxed = [line.replace("/data/attempts/r/work", "/home/flyte") for line in REPORT[:-2]]
    assert sandboxed != REPORT[:-2] and last_traceback(sandboxed) == last_traceback(REPORT[:-2])


def test_the_traceback_of_an_exception_group_has_its_members():
    def run(file, source, **names):
        exec(compile(source, file, "exec"), names)

    with pytest.raises(ExceptionGroup) as caught:
        try:
            run("/env/site-packages/flyte/_task.py", "call()", call=lambda: run("/data/work/./jobs.py", "1 / 0"))
        except ZeroDivisionError as error:
            raise ExceptionGroup("in a TaskGroup", [error]) from None
    lines = ["[flyte] ERROR Task failed with error: group", *"".join(format_exception(caught.value)).splitlines()]
    found = last_traceback([*lines, "later output"])
    assert '|   File "jobs.py", line 1' in found and "| ZeroDivisionError: division by zero" in found
    assert 'File "/env/site-packages/flyte' not in found and "later" not in found
    assert list(LogReader().read([(1, line, False, True) for line in lines])) == []


def test_the_start_of_a_reusable_call_is_not_shown():
    assert list(LogReader().read([(1, "attempt 1 started, in the reused process 7", True, True)])) == []


def test_pieces_become_one_line_and_a_progress_bar_keeps_only_its_last_state():
    reader = LogReader()
    assert list(reader.read([(1, "attempt 1 started, pid 7", True, True), (2, "one ", False, False)])) == []
    assert list(reader.read([(3, "line", False, True)])) == [(3, "one line", False)]
    assert list(reader.read([(4, f"\r{n}%", False, False) for n in range(10_000)])) == []
    assert reader.unfinished == "\r9999%"
    assert list(reader.read([(5, "killed", True, True)])) == [(5, "9999%", False), (5, "killed", True)]


@pytest.mark.parametrize("text", ["\x1b[2J", "\x1b]52;c;eA==\x07", "\x9b2J", "\x08", "\n", "\x1b", "\u202e", "\udc80"])
def test_no_text_controls_the_terminal(text):
    assert safe(f"a{text}").isprintable() and safe("tab\t名前 [red]") == "tab\t名前 [red]"


def test_names_errors_and_output_are_not_markup():
    tree, hostile, output = Tree(), "[/x]:smile:\x1b[2J", io.StringIO()
    changed = tree.update([action("a0", "failed", name=hostile, note=hostile)])
    view = LiveView(Console(file=output, force_terminal=True, width=80, height=24))
    view.show(tree, changed, [Line(1, safe(hostile), safe(hostile))])
    view.close()
    assert output.getvalue().count("[/x]:smile:") >= 4 and "\x1b[2J" not in output.getvalue()


def test_the_tree_is_redrawn_also_in_a_round_with_output():
    tree, output = Tree(), io.StringIO()
    view = LiveView(Console(file=output, force_terminal=True, width=80, height=24))
    view.show(tree, tree.update([action("a0")]), [])
    view.show(tree, tree.update([action("newcomer")]), [Line(1, "a0", "text")])
    assert "newcomer" in output.getvalue()
    view.close()


def test_a_large_fan_out_takes_a_few_rows():
    tree = Tree()
    tree.update([action("a0"), *fan_out(lambda n: "queued")])
    tree.update(fan_out(lambda n: "failed" if n < 500 else "succeeded" if n < 5000 else "running", 5100))
    rows = [row.plain for row in render(tree, 22, 3_000_000)]
    assert len(rows) == 8
    assert rows[1].endswith(f"{'━' * 10}{'─' * 10} 5,000/10,000  500 failed, 100 running, 4,900 queued")
    assert rows[2].split() == ["├─", "✗", "shard#1", "2.0", "s", "Oops"]


@pytest.mark.parametrize("height", [0, 5, 22])
def test_the_tree_fits_the_screen_and_prefers_what_is_unfinished(height):
    tree = Tree()
    steps = [action(f"step{n}", "succeeded", created=n) for n in range(100)]
    nested = [action(f"n{n}", parent=f"n{n - 1}" if n else "a0", created=100 + n) for n in range(2000)]
    tree.update([action("a0"), *steps, *nested])
    rows = [row.plain for row in render(tree, height, 3_000_000)]
    assert len(rows) == max(height, 2) and rows[-1] == "…"
    assert not height or "● n0" in rows[3]


def test_a_pipe_gets_the_counts_of_a_fan_out_and_its_first_failures(capsys, monkeypatch):
    monkeypatch.setattr("wingbeat.sdk.client.following.plain.PROGRESS_SECONDS", float("inf"))
    tree, view = Tree(), PlainView()
    view.show(tree, tree.update([action("a0"), *fan_out(lambda n: "queued")]), [])
    ended = fan_out(lambda n: "succeeded" if n % 7 else "failed")
    for start in range(0, 10_000, 100):
        view.show(tree, tree.update(ended[start : start + 100]), [])
    failures = [f"shard#{n}: failed after 2.0 s: Oops" for n in (1, 8, 15, 22, 29)]
    done = "shard: 10,000 of 10,000 done (1,429 failed, 8,571 succeeded)"
    assert capsys.readouterr().out.splitlines() == ["a0: running", *failures, done]


def test_a_call_is_labelled_with_the_number_that_its_parent_gave_it():
    tree = Tree()
    tree.update([action("a0"), action("third", name="fit", number=3)])
    assert tree.nodes["third"].label == "fit#3"
    tree.update([action("first", name="fit", created=1, number=1)])
    assert tree.nodes["first"].label == "fit#1"


def test_calls_without_numbers_are_counted_by_arrival_across_groups():
    tree = Tree()
    calls = [action("b", name="fit", created=1), action("a", name="fit", created=2, group="fit_map", number=None)]
    tree.update([action("a0"), *calls, action("nested", parent="b", name="fit", created=3)])
    assert [tree.nodes[id].label for id in ("b", "a", "nested")] == ["fit", "fit#2", "fit"]


def test_an_image_build_is_shown_without_the_list_of_its_packages(capsys):
    routine = [
        "  Using Python 3.11.7 environment at: /data/images/envs/c527",
        "  Downloading obstore (5.3MiB)",
        "   Downloaded obstore",
        "   + pydantic-core==2.50.5",
        "   - six==1.16.0",
        "   + mine==0.1 (from file:///code/mine)",
    ]
    news = [
        "pip packages torch",
        "  Downloading torch (846.9MiB)",
        "  Installed 59 packages in 49ms",
        "  + echo from a script",
        "  Because six==99 was not found, your requirements are unsatisfiable.",
    ]
    view = ShortBuildView(PlainView())
    view.show(Tree(), [], [Line(1, "build", f"    2.52 s  {text}") for text in (*routine, *news)])
    assert capsys.readouterr().out.splitlines() == [f"build |     2.52 s  {text}" for text in news]
    assert view.omitted == len(routine)
