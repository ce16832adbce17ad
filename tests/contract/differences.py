"""What still differs between back ends. The suite checks it, and `make docs` writes it into the manual."""

import re
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "task-process.md"
QUESTIONS = {
    "tmp": "An earlier task's file in `/tmp`",
    "disk": "Writing more than `disk`",
    "secret": "A secret in an exception",
}
DIFFERENCES = {
    "Host": ("visible", "not enforced", "masked"),
    "Reusable worker": ("visible", "not enforced", "masked"),
    "Sandbox": ("gone", "not enforced", "masked"),
    "Podman": ("gone", "not enforced", "masked"),
    "Apptainer": ("gone", "not enforced", "masked"),
    "Reusable Apptainer": ("visible", "not enforced", "masked"),
    "Pod": ("gone", "DiskLimitExceeded", "masked"),
    "Reusable pod": ("visible", "DiskLimitExceeded", "masked"),
    "Slurm job": ("visible", "not enforced", "masked"),
    "Reusable Slurm job": ("visible", "not enforced", "masked"),
}


def page():
    """The page's text with the current table."""
    alike = {}
    for name, values in DIFFERENCES.items():
        alike.setdefault(values, []).append(name)
    rows = [("Back end", *QUESTIONS.values()), *((", ".join(names), *values) for values, names in alike.items())]
    lines = [f"| {' | '.join(row)} |\n" for row in rows]
    lines.insert(1, "|---" * len(rows[0]) + "|\n")
    text, count = re.subn(r"(?m)^\| Back end \|.*\n(\|.*\n)*", lambda _: "".join(lines), PAGE.read_text())
    assert count == 1, f"{PAGE} needs one table that starts with '| Back end |'"
    return text


if __name__ == "__main__":
    PAGE.write_text(page())
