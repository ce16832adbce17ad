"""Text files as editors and shells save them, and text with file names that are not UTF-8."""

from __future__ import annotations

import codecs
import io
import re
from pathlib import Path


def read_text(path: Path, errors: str = "strict") -> str:
    """UTF-8 with or without a BOM, or UTF-16 with one, with newlines as `\\n`. Raises OSError, UnicodeDecodeError."""
    content = path.read_bytes()
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    return io.TextIOWrapper(io.BytesIO(content), encoding, errors).read()


def encodable(text: str, backslash: str = "\\") -> str:
    r"""`text` with each undecodable byte (PEP 383) as `\xe9`, and any other lone surrogate as `\ud800`."""

    def escape(match: re.Match[str]) -> str:
        code = ord(match[0])
        return backslash + (f"x{code - 0xDC00:02x}" if 0xDC80 <= code <= 0xDCFF else f"u{code:04x}")

    return re.sub("[\ud800-\udfff]", escape, text)
