"""The conditions of the results table, such as `lr<0.01 model=cnn`, as SQL. Pure."""

from __future__ import annotations

import contextlib
import datetime as dt
import re
from collections.abc import Collection, Iterator
from decimal import Decimal
from typing import Any, NamedTuple

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database.results import Cell, Kind
from wingbeat.sdk.recovery_keys import COMMIT_LENGTH
from wingbeat.server.api.results.cells import cell_of, text_cell
from wingbeat.settings.quantities import parse_seconds

MAX_CONDITIONS = 20
_CONDITION = re.compile(
    r"""(?:and\s+)?(?P<column>(?:"[^"]*"|[^\s=!<>~"])+)\s*(?P<operator>==|!=|<=|>=|[=<>~])\s*"""
    r"""(?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'|(?P<bare>[^\s=<>~"',][^\s,]*))(?:\s*,\s*|\s+|$)"""
)
_EXAMPLES = {
    Kind.NUMBER: "a number",
    Kind.BOOLEAN: "true or false",
    Kind.TIME: "a time such as 2030-01-31 or 2030-01-31T09:00+01:00",
    Kind.DURATION: "a duration such as 90s or 5m",
    Kind.TEXT: "text in quotes",
}
_PHASES = ("succeeded", "failed", "aborted", "timed-out")
_WORDS = {"true": True, "false": False, "none": None, "null": None}


class Condition(NamedTuple):
    """A value in quotes is text or a time. Any other stands for each kind of value that it can be read as."""

    column: str
    operator: str
    value: str
    is_quoted: bool

    def sql(self, column_id: int, result: str) -> tuple[str, list[Any]]:
        """About the row whose id the expression `result` has. Only `!=` holds for a row without the column."""
        choices, params = [], [column_id]
        for choice, values in self._choices():
            choices.append(f"({choice})")
            params += values
        exists = (
            f"EXISTS (SELECT 1 FROM result_cells AS f WHERE f.result_id = {result} AND f.column_id = ? "
            f"AND ({' OR '.join(choices)}))"
        )
        return f"NOT {exists}" if self.operator == "!=" else exists, params

    def check(self, kinds: Collection[Kind]) -> None:
        """Raises InvalidRequest if no value of a column with these kinds could be compared with this one."""
        present = set(kinds) - {Kind.NONE}
        if self.operator != "~" and present and not {*present, Kind.NONE} & {cell.kind for cell in self._cells()}:
            expected = " or ".join(_EXAMPLES[kind] for kind in sorted(present))
            raise InvalidRequest(f"{self.value[:100]!r} does not fit the column {self.column}; give {expected}")

    def _cells(self) -> list[Cell]:
        cells = [cell for value in _readings(self.value) if (cell := cell_of(value))]
        if self.is_quoted:  # A time may have a space in it.
            cells = [cell for cell in cells if cell.kind is Kind.TIME]
        # Text is not less than a number: `loss<1` must not find the text `***`.
        if self.operator in ("=", "!=") or not any(cell.kind is Kind.NUMBER for cell in cells):
            cells.append(text_cell(self.value))
        return cells

    def _choices(self) -> Iterator[tuple[str, list[Any]]]:
        if self.operator == "~":
            yield "instr(f.text, ?) > 0", [text_cell(self.value).text]
            return
        operator = "=" if self.operator == "!=" else self.operator
        for cell in self._cells():
            field = "text" if _compares_text(cell, operator) else "number"
            yield f"f.kind = {int(cell.kind)} AND f.{field} {operator} ?", [getattr(cell, field)]


def _compares_text(cell: Cell, operator: str) -> bool:
    """A float cannot tell large integers apart, such as ids and seeds."""
    is_large_integer = cell.kind is Kind.NUMBER and abs(cell.number) >= 2**53 and cell.text.lstrip("-").isdigit()
    return cell.kind in (Kind.TEXT, Kind.NONE) or (is_large_integer and operator == "=")


def _readings(text: str) -> Iterator[Any]:
    if text.lower() in _WORDS:
        yield _WORDS[text.lower()]
    with contextlib.suppress(ValueError, ArithmeticError):
        is_integer = re.fullmatch(r"[+-]?\d{1,300}", text)
        number = int(Decimal(text)) if is_integer else float(text)
        yield number
        yield dt.timedelta(seconds=number)
        return
    with contextlib.suppress(ValueError, OverflowError):
        yield dt.datetime.fromisoformat(text)
    with contextlib.suppress(ValueError, OverflowError):
        yield dt.timedelta(seconds=parse_seconds(text))


def _about_facts(condition: Condition) -> Condition:
    """A phase may be in any case, and a commit's hash of any length. Raises InvalidRequest."""
    column, operator, value, _ = condition
    if column == "phase" and operator != "~":
        if (word := value.lower().replace("_", "-")) not in _PHASES:
            raise InvalidRequest(
                f"{value[:100]!r} is not the phase of a finished call; give one of {', '.join(_PHASES)}"
            )
        return condition._replace(value=word)
    if column == "commit" and operator == "=" and re.fullmatch(r"[0-9a-f]{4,64}", value):
        return condition._replace(operator="~", value=value[:COMMIT_LENGTH])
    return condition


def parse_conditions(text: str) -> list[Condition]:
    """Raises InvalidRequest."""
    conditions, rest = [], text.strip()
    while rest:
        if not (match := _CONDITION.match(rest)):
            raise InvalidRequest(
                f"the filter {rest[:100]!r} is not a condition; write a column, one of = != < <= > >= ~ and a value, "
                """as in: lr<0.01 model="small cnn\""""
            )
        value = match["bare"] or match["double"] or match["single"] or ""
        operator = "=" if match["operator"] == "==" else match["operator"]
        conditions.append(_about_facts(Condition(match["column"], operator, value, is_quoted=not match["bare"])))
        rest = rest[match.end() :]
    if len(conditions) > MAX_CONDITIONS:
        raise InvalidRequest(f"the filter has {len(conditions)} conditions; give at most {MAX_CONDITIONS}")
    return conditions
