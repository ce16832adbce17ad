"""Text files as editors and shells save them."""

from __future__ import annotations

import codecs
import io
from pathlib import Path


def read_text(path: Path, errors: str = "strict") -> str:
    """UTF-8 with or without a BOM, or UTF-16 with one, with newlines as `\\n`. Raises OSError, UnicodeDecodeError."""
    content = path.read_bytes()
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    return io.TextIOWrapper(io.BytesIO(content), encoding, errors).read()
