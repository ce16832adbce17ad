"""The benchmarks page says what was recorded."""

import json
import re
from statistics import median

import pytest
from benchmarks import report
from benchmarks.table import PUBLISHED, RESULTS, Row
from benchmarks.targets import missed

Results = dict[str, report.Result]


@pytest.fixture
def results() -> Results:
    return json.loads((RESULTS / "latest.json").read_text())


def test_the_page_and_its_chart_are_current(results: Results) -> None:
    assert [path for path, text in report.render(results).items() if path.read_text() != text] == [], "run: make docs"


def test_the_readme_repeats_recorded_figures(results: Results) -> None:
    ours = {row.what: median(row.ours) for name in PUBLISHED for row in report.rows_of(results[name])}
    section = (RESULTS.parents[1] / "README.md").read_text().partition("## Performance")[2].partition("\n## ")[0]
    assert re.findall(r"\*\*(.+?)\*\*", section) == [
        f"{ours['60 fits, process per task']:.0f} tasks/s",
        f"{ours['60 fits, reusable']:.0f} tasks/s",
        f"{ours['request to an app at zero'] / 1000:.2f} s",
    ]


def test_the_page_lists_a_target_only_if_it_is_missed(results: Results) -> None:
    row = next(each for each in results["idle"]["rows"] if each["target"] == "<= 200")
    for memory, is_listed in ((199, False), (201, True)):
        row["ours"] = [memory]
        assert (f"| {memory} MiB |" in report.misses(results)) == is_listed


def test_a_release_needs_its_own_figures_from_one_host(results: Results) -> None:
    for result in results.values():
        result |= {"version": "7.1.0.dev0", "machine": dict(results["idle"]["machine"])}
    assert "Wingbeat 7.1," in report.render(results, "7.1.2")[report.README]
    with pytest.raises(ValueError, match=r"journey, peers.*not measured with Wingbeat 7\.2"):
        report.render(results, "7.2.0")
    results["steps"]["machine"]["cpu"] = "Another CPU"
    with pytest.raises(ValueError, match=r"several hosts.*Another CPU"):
        report.render(results, "7.1.0")


@pytest.mark.parametrize(
    ("met", "not_met"),
    [(">= 2", "> 2"), ("<= 20 ms", "<= 3 ms"), ("<= +10 ms", "<= +9 ms"), ("ratio < 3", "0"), ("20/s", "2,000/s")],
)
def test_a_target_applies_to_the_ratio_the_value_or_the_difference(met: str, not_met: str) -> None:
    assert [missed("any", Row("", "ms", [20], [10], "peer", target)) for target in (met, not_met)] == [False, True]
