"""The script that finds rules and promises without a test."""

import importlib.util
import pathlib

import pytest

ROOT = pathlib.Path(__file__).parents[2]
_spec = importlib.util.spec_from_file_location("rules", ROOT / "scripts" / "rules.py")
rules = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(rules)

ROWS = "".join(f"| r1_{n} | rule {n} | everywhere |\n" for n in range(1, 11)) + "| r2_1 | of pods | cluster |\n"
ALL = {f"r1_{n}": ["x"] for n in range(1, 11)}


def without(*numbers):
    return {n: t for n, t in ALL.items() if n not in numbers}


@pytest.mark.parametrize(
    ("decision", "tests", "problem"),
    [
        ("", ALL, None),
        ("", without("r1_3"), "r1_3 has no test: rule 3"),
        ("| r1_3 | later |\n", without("r1_3"), None),
        ("| r1_3 | later |\n", ALL, "r1_3 has a test and is excused"),
        ("| r1_3 | later |\n| r1_4 | later |\n", without("r1_3", "r1_4"), "at most one in ten"),
        ("| r9_9 | later |\n", ALL, "r9_9 is excused and is no row"),
        ("", {**ALL, "r9_9": ["tests/x.py::test_x_r9_9"]}, "r9_9 is no row, but tests/x.py"),
    ],
)
def test_a_rule_without_a_test_is_found(decision, tests, problem):
    problems, summary = rules.check(ROWS, decision, tests)
    assert "r2_1" in summary
    assert (problem is None) == (problems == [])
    assert problem is None or problem in problems[0]


def test_a_name_may_have_several_numbers_and_a_skipped_test_has_none(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import pytest\n"
        "def test_this_r1_2_r21_12(): ...\n"
        "async def test_a_r2_like_word(): ...\n"
        "@pytest.mark.skip\ndef test_not_r1_3(): ...\n"
    )
    assert sorted(rules.by_rule(rules.all_tests(tmp_path))) == ["r1_2", "r21_12"]


MANUAL = """# Guarantees

## Tasks

| Promise | Details | Back ends |
|---|---|---|
| Runs are **[durable](x.md)** | Not on Slurm alone | All |
| Jobs go on | | Slurm |

## Lists

Tokens work on one
machine.
"""
TABLE = """| Promise | Back ends | Disturbance | Test |
|---|---|---|---|
| Runs are durable | One machine, Slurm | A kill | `a.py::test_kill` |
| | Kubernetes | An eviction | `a.py::test_eviction` |
| Jobs go on | All | A kill | `a.py::test_kill` |
| Lists | One machine | A kill | `a.py::test_kill` |
"""


@pytest.mark.parametrize(
    ("old", "new", "problems"),
    [
        ("", "", []),
        ("One machine, Slurm", "One machine", ["the promise 'Runs are durable' has no test for Slurm"]),
        ("Tokens work on", "Tokens work on Kubernetes and", ["the promise 'Lists' has no test for Kubernetes"]),
        ("| | Slurm |\n", "| | Slurm |\n| New | | Slurm |\n", ["the promise 'New' has no test for Slurm"]),
        ("| | Slurm |\n", "| | Slurm |\n\n- Also this\n", ["the promise 'Also this' names no back end"]),
        ("on one\nmachine", "well", ["the promise 'Lists' names no back end"]),
        ("| Jobs go on | | Slurm |\n", "", ["'Jobs go on' has a row, but is no promise of the manual"]),
        ("`a.py::test_eviction`", "`b.py::x`", ["the promise 'Runs are durable' cites `b.py::x`, which is no test"]),
    ],
)
def test_a_promise_without_a_test_on_one_of_its_back_ends_is_found(old, new, problems):
    promises = dict(rules.promises_in(rules.sections(MANUAL.replace(old, new))))
    tests = ["a.py::test_kill", "a.py::test_eviction"]
    assert rules.check_promises(promises, TABLE.replace(old, new), tests) == problems
