"""The benchmarks page says what was recorded."""

import json

import pytest
from benchmarks import report
from benchmarks.table import RESULTS, Row
from benchmarks.targets import missed

Results = dict[str, report.Result]


@pytest.fixture
def results() -> Results:
    return json.loads((RESULTS / "latest.json").read_text())


def test_the_page_and_its_chart_are_current(results: Results) -> None:
    assert [path for path, text in report.render(results).items() if path.read_text() != text] == [], "run: make docs"


def test_the_page_compares_with_no_commit_of_ours() -> None:
    assert report.COMMIT.findall(report.README.read_text()) == ["6fadb90"]  # Flyte's


def test_the_page_leads_with_every_step_of_the_journey(results: Results) -> None:
    first_table = report.README.read_text().partition("\n|---|---|---|---|\n")[2].partition("\n\n")[0]
    steps = [line.split(" | ")[0].removeprefix("| ") for line in first_table.splitlines()]
    assert steps[:2] == ["Start the server", "First run"] and "Serve an app" in steps and len(steps) == 8
    assert first_table in report.journey(results)


def test_headlines_from_different_hosts_say_so(results: Results) -> None:
    results["steps"]["machine"]["cpu"] = "Another CPU"
    assert "from different hosts" in report.headlines(results)
    assert "Another CPU" in report.headlines(results)


def test_one_command_measures_all_headlines() -> None:
    names = " ".join(dict.fromkeys(each.benchmark for each in report.HEADLINES))
    assert f"-m benchmarks --install {names}\n" in (RESULTS.parents[1] / "Makefile").read_text()


def test_a_result_without_a_method_is_refused(results: Results) -> None:
    with pytest.raises(ValueError, match="no method for novelty"):
        report.render(results | {"novelty": results["idle"]})


@pytest.mark.parametrize(
    ("met", "not_met"),
    [(">= 2", "> 2"), ("<= 20 ms", "<= 3 ms"), ("<= +10 ms", "<= +9 ms"), ("ratio < 3", "0"), ("20/s", "2,000/s")],
)
def test_a_target_applies_to_the_ratio_the_value_or_the_difference(met: str, not_met: str) -> None:
    assert [missed("any", Row("", "ms", [20], [10], "peer", target)) for target in (met, not_met)] == [False, True]
