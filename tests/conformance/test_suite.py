"""This suite itself: every program is listed and used."""

import pathlib
import re

HERE = pathlib.Path(__file__).parent
PROGRAMS = sorted(p.stem for p in (HERE / "programs").glob("*.py"))


def test_the_readme_lists_every_program_in_a_line_each():
    listed = re.findall(r"^- `(\w+)\.py`: \S", (HERE / "README.md").read_text(), re.MULTILINE)
    assert sorted(listed) == PROGRAMS


def test_every_program_is_run_by_a_test():
    texts = "".join(p.read_text() for p in [*HERE.glob("*.py"), *(HERE / "programs").glob("*.py")])
    unused = [p for p in PROGRAMS if not re.search(rf"[\"']{p}(\.py)?[\"']|from {p} import|import {p}\b", texts)]
    assert not unused
