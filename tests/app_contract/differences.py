"""What differs for apps between back ends. The suite checks it, and `make docs` writes it into the manual."""

import re
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "app-back-ends.md"
BACK_ENDS = ("One machine", "Slurm", "Knative")
DIFFERENCES = {
    "sticky": ("`WINGBEAT_STICKY` with several replicas", "Works", "Works", "Refused"),
    "rollout": (
        "Requests of a visitor whose WebSocket is open during a rollout",
        *("Stay on the old replica", "Stay on the old replica", "Go to the new revision"),
    ),
    "slot": ("A client gives up, and its concurrency slot is free", "At once", "At once", "At once"),
    "counted": ("The responses that `wingbeat apps show` counts", "All", "All", "Those of one replica of the server"),
}
"""Each situation, and its result on each of `BACK_ENDS`."""


def expected(back_end, situation):
    return DIFFERENCES[situation][1 + BACK_ENDS.index(back_end.name)]


def keeps_sessions(back_end):
    return expected(back_end, "sticky") == "Works"


def page():
    """The page's text with the current table."""
    lines = [f"| {' | '.join(row)} |\n" for row in (("Situation", *BACK_ENDS), *DIFFERENCES.values())]
    lines.insert(1, "|---" * (1 + len(BACK_ENDS)) + "|\n")
    text, count = re.subn(r"(?m)^\| Situation \|.*\n(\|.*\n)*", lambda _: "".join(lines), PAGE.read_text())
    assert count == 1, f"{PAGE} needs one table that starts with '| Situation |'"
    return text


if __name__ == "__main__":
    PAGE.write_text(page())
