"""Keeps a task's credential and secrets out of its pod's log, which people without access to Secrets can read.

The SDK prints its endpoint, which ends in the credential, whenever it cannot reach the server.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Callable, Iterable
from typing import Any


def install(secrets: Iterable[str] = ()) -> None:
    """Masks what Python code writes to the present `sys.stdout` and `sys.stderr`. The objects stay the same, because
    log handlers hold on to them."""
    hidden = set(secrets)
    if token := os.environ.get("_U_EP_OVERRIDE", "").partition("/wbt_")[2]:
        hidden |= {f"wbt_{token}", token.rpartition(".")[2]}
    if not hidden:
        return
    longest_first = sorted(hidden, key=len, reverse=True)
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(AttributeError):
            stream.write = _masking(stream.write, longest_first)  # type: ignore[method-assign]


def _masking(write: Callable[[str], int], hidden: list[str]) -> Callable[[Any], int]:
    def masked_write(text: Any) -> int:
        if not (isinstance(text, str) and (present := [each for each in hidden if each in text])):
            return write(text)
        write(re.sub("|".join(map(re.escape, present)), "***", text))
        return len(text)

    return masked_write
