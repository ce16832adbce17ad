"""docs/reference/flyte-plugins.md says what the examples check."""

import re
from pathlib import Path

from .conftest import MODES, PROGRAMS
from .environment import PLUGINS

PAGE = Path(__file__).parents[2] / "docs/reference/flyte-plugins.md"


def rows(text):
    """Each package of the tables, with the cells of its row by column."""
    for table in re.findall(r"(?m)(?:^\|.*\n)+", text):
        header, _, *lines = ([cell.strip() for cell in line.split("|")] for line in table.splitlines())
        for line in lines:
            row = dict(zip(map(str.lower, header), line, strict=True))
            yield from ((name, row) for name in re.findall(r"`(.+?)`", row["package"]))


def test_the_plugins_that_work_in_both_modes_are_those_with_an_example():
    section = PAGE.read_text().partition("## Plugins with an example")[2].partition("\n## ")[0]
    results = {name: {row[mode] for mode in MODES} for name, row in rows(section)}
    assert results == {name: {"Works"} for name in PLUGINS}


def test_no_plugin_has_two_rows():
    names = [name for name, _ in rows(PAGE.read_text())]
    assert sorted(names) == sorted(set(names))


def test_every_example_has_a_program_and_a_test():
    subjects = {name.partition("-")[0] for name in PLUGINS}
    assert {path.stem.removeprefix("with_") for path in PROGRAMS.glob("with_*.py")} == subjects
    tests = Path(__file__).with_name("test_examples.py").read_text()
    assert set(re.findall(r"(?m)^def test_([a-z]+)_", tests)) == subjects
