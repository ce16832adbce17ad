"""Checks that each error in tests/golden/expected says what to do next. Exits with 1 if not."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path

EXPECTED = Path(__file__).parents[1] / "tests" / "golden" / "expected"
COMMAND = re.compile(
    r"flyte (get|create|delete|rerun|signal|--version)\b|wingbeat (apps|config)\b|pip install|apt-get install|"
    r"tar -tvf|realpath"
)
CORRECTION = re.compile(r"\bagain\b|(server option|with|value of|for example:) --\w|its inputs are|as files")
"""For what no new command mends: the user changes something, and repeats their own."""
REWORDED = {"missing-input", "taken-run-name", "unknown-task", "unknown-version", "wrong-type"}
"""The `flyte` command prints its own message in place of ours, which is in raw-NAME.txt."""
NOT_OUR_ERRORS = {"wrong-json-type", "trigger-listed", "trigger-shown"}


def problems() -> Iterator[str]:
    for path in sorted(EXPECTED.iterdir()):
        if path.stem in REWORDED:
            if not path.with_name(f"raw-{path.name}").exists():
                yield f"{path}: add the server's own message as raw-{path.name}"
        elif path.stem not in NOT_OUR_ERRORS:
            text = path.read_text()
            if not (COMMAND.search(text) or CORRECTION.search(text)):
                yield f"{path}: add a command to run next, or what to correct, to this error message"


if __name__ == "__main__":
    sys.exit("\n".join(problems()) or 0)
