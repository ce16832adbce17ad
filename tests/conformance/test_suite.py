"""This suite itself: every program is used."""

import pathlib
import re

HERE = pathlib.Path(__file__).parent
PROGRAMS = sorted(p.stem for p in (HERE / "programs").glob("*.py"))


def test_every_program_is_run_by_a_test():
    texts = "".join(p.read_text() for p in [*HERE.glob("*.py"), *(HERE / "programs").glob("*.py")])
    unused = [p for p in PROGRAMS if not re.search(rf"[\"']{p}(\.py)?[\"']|from {p} import|import {p}\b", texts)]
    assert not unused
