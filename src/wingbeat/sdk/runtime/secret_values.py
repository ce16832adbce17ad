"""How to remove secrets from a text."""

from __future__ import annotations

import re

from .secret_forms import forms

MASK = "***"


def masked(text: str, values: set[bytes]) -> str:
    """`text` without any of the values' forms."""
    return without(text, [form for value in values for form in forms(value)])


def without(text: str, hidden: list[str]) -> str:
    present = sorted({each for each in hidden if each in text}, key=len, reverse=True)
    return re.sub("|".join(map(re.escape, present)), MASK, text) if present else text
