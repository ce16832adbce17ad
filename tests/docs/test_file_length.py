"""A source file has one job. Explanations do not count against its length."""

import ast
from pathlib import Path

SOURCE = Path(__file__).parents[2] / "src" / "wingbeat"


def lines_of_code(source):
    """Without blank lines, comments and docstrings, which include those of attributes."""
    documentation, literals = set(), set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
            documentation.update(range(node.lineno, node.end_lineno + 1))
        elif isinstance(node, ast.Constant | ast.JoinedStr):
            literals.update(range(node.lineno, node.end_lineno + 1))
    return sum(
        bool(line.strip()) and number not in documentation and (number in literals or not line.lstrip().startswith("#"))
        for number, line in enumerate(source.split("\n"), 1)
    )


def test_only_code_is_counted():
    source = '''"""A module,
explained."""

# A comment.
SCRIPT = """
#!/bin/sh
"""
"""An attribute."""


def one():  # A remark.
    """A function."""
    return 1
'''
    assert lines_of_code(source) == 5


def test_no_source_file_has_more_than_500_lines_of_code():
    sources = {str(path.relative_to(SOURCE)): path.read_text() for path in SOURCE.rglob("*.py")}
    assert sources
    lengths = {name: lines_of_code(source) for name, source in sources.items() if source.count("\n") >= 500}
    assert {name: lines for name, lines in lengths.items() if lines > 500} == {}
