"""Packs a script of this package into one argument for `python -c`, for pods, whose images do not have Wingbeat."""

import base64
import re
import zlib
from functools import cache
from pathlib import Path

_PROGRAM = """\
import sys
sources = {sources!r}
for name, source in sources.items():
    module = sys.modules[name] = type(sys)("__main__" if name == [*sources][-1] else name)
    module.__package__ = name.rpartition(".")[0]
    exec(compile(source, f"<{{name}}>", "exec"), vars(module))
"""


@cache
def bundle(script: Path) -> str:
    """With the modules that it imports as `from .module import name`. In base64, since Kubernetes expands `$`."""
    packed = base64.b64encode(zlib.compress(_PROGRAM.format(sources=_sources(script)).encode(), 9)).decode()
    return f"import base64, zlib; exec(zlib.decompress(base64.b64decode('{packed}')), {{}})"


def _sources(path: Path) -> dict[str, str]:
    """By module name, in import order."""
    source = path.read_text(encoding="utf-8")
    sources: dict[str, str] = {}
    for dots, name in re.findall(r"^from (\.+)([\w.]+) import", source, re.MULTILINE):
        sources |= _sources(path.parents[len(dots) - 1] / f"{name.replace('.', '/')}.py")
    parts = path.relative_to(Path(__file__).parent).with_suffix("").parts
    return sources | {".".join(("_wingbeat.sdk", *parts)): source}
