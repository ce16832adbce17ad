"""Protobuf's JSON values have only finite doubles. Other numbers travel as strings."""

from __future__ import annotations

import re
from typing import Any

from wingbeat.resources.literal_json import MAX_EXACT as MAX_EXACT
from wingbeat.resources.literal_json import number_to_json

to_json = number_to_json


def integer(value: Any) -> int:
    """A string is accepted only where a number would not do, so that "7" stays a string in `int | str`."""
    if isinstance(value, str) and re.fullmatch(r"-?[0-9]{16,20}", value) and abs(int(value)) > MAX_EXACT:
        return int(value)
    if not isinstance(value, float) or not value.is_integer():
        raise ValueError(f"expected an integer, not {value!r:.60}")
    if abs(value) > MAX_EXACT:
        raise ValueError(f"an integer beyond {MAX_EXACT} loses digits as a JSON number; send it as a string")
    return int(value)


def real(value: Any) -> float:
    if not isinstance(value, float) and value not in ("nan", "inf", "-inf"):
        raise ValueError(f"expected a number, not {value!r:.60}")
    return float(value)
