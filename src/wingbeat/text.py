"""Text files as editors and shells save them, output for terminals, and text with file names that are not UTF-8."""

from __future__ import annotations

import codecs
import io
import re
import unicodedata
from pathlib import Path

INVISIBLE = "\u00ad\u200b\u200c\u200d\u200e\u200f\u2060\ufeff"
BLANK = rf"[\s{INVISIBLE}]"
"""A pattern for one space of any width."""
_LOOKALIKE = re.compile(rf"[{INVISIBLE}\u2010-\u2015\u2212\uff0d\u2018-\u201f\u00ab\u00bb]|[^\S\x00-\x7f]")
_CODES = r"\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]PX^_][^\x07\x1b]*{end}|[ -/]*[0-~])|\x9b[0-?]*[ -/]*[@-~]"
_STRING_END = r"(?:\x07|\x1b\\)"
TERMINAL_CODES = re.compile(_CODES.format(end=f"{_STRING_END}?"))
"""Escape sequences: colours and cursor moves (CSI), titles and links (OSC and its like), the short ones."""
_COMPLETE_CODES = re.compile(_CODES.format(end=_STRING_END))
"""A title that never ends would take the rest of the line with it, which may be someone else's text."""
_CONTROLS = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""C0 without the tab, C1, line separators, controls of the writing direction, and lone surrogates."""


def read_text(path: Path, errors: str = "strict") -> str:
    """UTF-8 with or without a BOM, or UTF-16 with one, with newlines as `\\n`. Raises OSError, UnicodeDecodeError."""
    content = path.read_bytes()
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    return io.TextIOWrapper(io.BytesIO(content), encoding, errors).read()


def trimmed(text: str) -> str:
    """Like `str.strip`, but also without zero-width characters at the ends."""
    return text.strip("".join(set(re.findall(BLANK, text))))


def refuse_lookalikes(text: str, subject: str) -> None:
    """Raises ValueError for the dashes, quotes and spaces that come with text from a web page or word processor."""
    if match := _LOOKALIKE.search(text):
        character = f"U+{ord(match[0]):04X} {unicodedata.name(match[0], '')}".strip()
        raise ValueError(f"{subject} contains {character}; retype it with plain dashes, quotes and spaces")


def encodable(text: str, backslash: str = "\\") -> str:
    r"""`text` with each undecodable byte (PEP 383) as `\xe9`, and any other lone surrogate as `\ud800`."""

    def escape(match: re.Match[str]) -> str:
        code = ord(match[0])
        return backslash + (f"x{code - 0xDC00:02x}" if 0xDC80 <= code <= 0xDCFF else f"u{code:04x}")

    return re.sub("[\ud800-\udfff]", escape, text)


def safe(text: str, *, multiline: bool = False) -> str:
    """`text` as one line that cannot control a terminal, or with `multiline` as several. Nothing else decides this.

    Escape sequences are removed, and any other control character becomes U+FFFD. No start of a sequence remains, so
    the results for the pieces of a text are also safe together."""
    if multiline:
        return "\n".join(map(safe, text.split("\n")))
    return _CONTROLS.sub("\ufffd", _COMPLETE_CODES.sub("", text.rstrip("\r\n")))


def as_displayed(line: str) -> str:
    """One line of output as a terminal would leave it: no codes, and of progress bars only the last state."""
    line = TERMINAL_CODES.sub("", line.rstrip("\r\n"))
    return next((part for part in reversed(line.split("\r")) if part), "") if "\r" in line else line
