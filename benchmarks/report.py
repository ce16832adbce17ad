"""`python -m benchmarks.report`: writes the tables of results/latest.json into README.md, and prints them."""

from __future__ import annotations

import json
import sys
from typing import Any

from benchmarks.table import RESULTS, Row, markdown

README = RESULTS.with_name("README.md")
HEADING = "## Results\n"


def section(name: str, value: dict[str, Any]) -> str:
    host = "{cpus} cores of {cpu}, Python {python}".format(**value["machine"])
    rows = [Row(**{key: cell for key, cell in row.items() if key != "ratios"}) for row in value["rows"]]
    method = f"`python -m benchmarks {name}` on {host}, {value['at'][:10]}."
    notes = "\n".join(f"- {note}" for note in value["notes"])
    return "\n\n".join(filter(None, (f"\n### {name}", method, markdown(rows), notes))) + "\n"


def main() -> int:
    path = RESULTS / "latest.json"
    if not path.exists():
        print(f"{path} is not there: run make bench first", file=sys.stderr)
        return 1
    results, introduction = json.loads(path.read_text()), README.read_text().partition(HEADING)[0]
    names = sorted(results, key=lambda name: introduction.find(f"(#{name})"))
    tables = "".join(section(name, results[name]) for name in names)
    README.write_text(introduction + HEADING + tables)
    print(tables)
    return 0


if __name__ == "__main__":
    sys.exit(main())
