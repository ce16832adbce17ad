from pathlib import Path

SOURCE = Path(__file__).parents[2] / "src" / "wingbeat"


def test_no_source_file_has_more_than_500_lines():
    lengths = {str(path.relative_to(SOURCE)): path.read_text().count("\n") for path in SOURCE.rglob("*.py")}
    assert lengths
    assert {name: lines for name, lines in lengths.items() if lines > 500} == {}
