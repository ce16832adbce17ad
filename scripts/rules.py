"""Checks that each rule in tests/RULES.md has a test with its ID in the name (`test_..._r6_9`). Exits with 1 if not."""

from __future__ import annotations

import ast
import re
import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]
ROW = re.compile(r"^\| ([ar]\d+_\d+) \| (.+?) \|(?: ([\w ]+) \|)?$", re.MULTILINE)
NUMBER = re.compile(r"_([ar]\d+_\d+)(?=_[ar]\d|$)")
EXCUSED_AT_MOST = 0.1


def skipped(function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    return any("mark.skip" in ast.unparse(decorator) for decorator in function.decorator_list)


def tested(folder: Path) -> dict[str, list[str]]:
    """Number to the tests that have it. A test that is skipped tests nothing."""
    found: dict[str, list[str]] = {}
    for path in sorted(folder.rglob("test_*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_"):
                for number in NUMBER.findall(node.name) if not skipped(node) else ():
                    found.setdefault(number, []).append(f"{path.relative_to(ROOT)}::{node.name}")
    return found


def check(rules: str, exemptions: str, tests: dict[str, list[str]]) -> tuple[list[str], str]:
    """What is wrong, line by line, and the count in one line."""
    rows = {number: (words, where) for number, words, where in ROW.findall(rules)}
    excused = {number: why for number, why, _ in ROW.findall(exemptions)}
    here = [number for number, (_, where) in rows.items() if where != "cluster"]
    problems = [f"{n} has no test: {rows[n][0]}" for n in here if n not in tests and n not in excused]
    problems += [f"{n} has a test and is excused all the same: {tests[n][0]}" for n in excused if n in tests]
    problems += [f"{n} is excused and is no row" for n in excused if n not in rows]
    problems += [f"{n} is no row, but {tests[n][0]} has it" for n in tests if n not in rows]
    if len(excused) > EXCUSED_AT_MOST * len(here):
        problems.append(f"{len(excused)} of {len(here)} rows are excused; at most one in ten may be")
    cluster = [n for n in rows if n not in here]
    open_there = [n for n in cluster if n not in tests]
    summary = f"{len(here)} rows, {len(excused)} excused; {len(cluster)} more for clusters"
    if open_there:
        summary += f", of which {len(open_there)} have no test yet: {', '.join(open_there)}"
    return problems, summary


def main() -> int:
    rules, _, exemptions = (ROOT / "tests" / "RULES.md").read_text().partition("## Exemptions")
    problems, summary = check(rules, exemptions, tested(ROOT / "tests"))
    print("\n".join([*problems, summary]))
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
