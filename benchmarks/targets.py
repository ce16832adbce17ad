"""Whether the median of a row misses its target."""

from __future__ import annotations

import operator
import re
from statistics import median

from benchmarks.table import Row

_OPERATORS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_SPELLINGS = (
    (r"ratio (.+)", r"\1"),
    (r"0", "<= 0 times"),
    (r"(\d+)(/s)?", r">= \1 a second"),
)


def missed(benchmark: str, row: Row) -> bool:
    """A bare bound applies to the ratio if any, a bound with a unit to the value, and `+` to the difference."""
    if not row.target:
        return False
    target = row.target.replace(",", "")
    for pattern, standard in _SPELLINGS:
        target = re.sub(f"^{pattern}$", standard, target)
    parts = re.fullmatch(r"([<>]=?) (\+?[\d.]+)( .+)?", target)
    if parts is None:
        raise ValueError(f"{benchmark}: write the target {row.target!r} like '>= 0.8' or '< 200 MiB'")
    sign, bound, unit = parts.groups()
    if bound.startswith("+"):
        values = [ours - theirs for ours, theirs in zip(row.ours, row.theirs, strict=True)]
    else:
        values = row.ours if unit or not row.peer else row.ratios
    return bool(values) and not _OPERATORS[sign](median(values), float(bound))
