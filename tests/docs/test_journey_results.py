"""How the journey benchmark turns its measurements into rows."""

import dataclasses
import os
from pathlib import Path

from benchmarks import report
from benchmarks.journey.results import EDIT_CODE, Cost, IdleEdit, Journey, edit_rows, release_notes, step_rows
from benchmarks.journey.rounds import disk_mebibytes
from benchmarks.targets import missed


def journey(*seconds: float, failure: str = "") -> Journey:
    return Journey({step: Cost(each, 1) for step, each in zip(("run", "serve"), seconds, strict=False)}, failure)


def test_each_step_is_compared_with_the_faster_release() -> None:
    releases = {"aaaaaaa": [journey(10, 30)], "bbbbbbb": [journey(20, 10)]}
    for mode, expected in (("host", [False, True]), ("sandbox", [False, False])):
        rows = step_rows(mode, [journey(11, 14)], releases)[:2]
        assert [row.peer for row in rows] == ["aaaaaaa", "bbbbbbb"]
        assert [missed("journey", row) for row in rows] == expected


def test_a_step_that_a_release_failed_has_no_baseline() -> None:
    rounds = [journey(1, 1), journey(3, failure="failed at serve")]
    rows = step_rows("host", [journey(5, 5)] * 2, {"aaaaaaa": rounds})[:2]
    assert [(row.theirs, row.target) for row in rows] == [([1, 3], "<= 1.2"), ([], "")]
    assert release_notes("host", "aaaaaaa", rounds) == [
        "host, aaaaaaa: run 2 s, 1 MiB; serve 1 s, 1 MiB",
        "host, aaaaaaa: failed at serve",
    ]


def test_an_image_edit_is_compared_with_uv_and_the_image() -> None:
    steps = {EDIT_CODE: Cost(4, 0), "edit": Cost(9, 500)}
    ours = Journey(steps, build_seconds={"edit": 7}, uv_seconds=2, idle_edits={"edit": IdleEdit(10, 1000, 0)})
    rows = [row for row in edit_rows("host", [ours]) if row.target]
    assert [(row.ratios, missed("journey", row)) for row in rows] == [([2.5], False), ([3.5], True), ([0.01], False)]


def test_the_page_leaves_out_a_labelled_release() -> None:
    label, rounds = "aaaaaaa (no sandboxes)", [journey(1, 1)]
    rows = [dataclasses.asdict(row) for row in step_rows("sandbox", rounds, {label: rounds})]
    shown = report.rows_of({"rows": rows})
    assert any(row.what.startswith("sandbox: serve") for row in shown) and "aaaaaaa" not in str(shown)


def test_hard_links_count_once(tmp_path: Path) -> None:
    for name in ("data", "cache"):
        (tmp_path / name).mkdir()
    (tmp_path / "cache/file").write_bytes(os.urandom(1 << 20))
    (tmp_path / "data/file").hardlink_to(tmp_path / "cache/file")
    assert round(disk_mebibytes(tmp_path / "data", tmp_path / "cache", tmp_path / "missing")) == 1
