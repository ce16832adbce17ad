"""Packs a script of this package into arguments for `python -c`, for pods, whose images do not have Wingbeat."""

import base64
import re
import zlib
from functools import cache
from pathlib import Path

ARGUMENT_LENGTH = 100_000
"""Of the packed text in one argument, which Linux limits to 128 KiB."""
_PROGRAM = """\
import sys
sources = {sources!r}
for name, source in sources.items():
    module = sys.modules[name] = type(sys)("__main__" if name == {main!r} else name)
    module.__package__ = name.rpartition(".")[0]
    exec(compile(source, f"<{{name}}>", "exec"), vars(module))
"""
_LONG = r'"""(?:[^"\\]|\\.|"(?!""))*"""'
_SHORT = r'"(?:[^"\\]|\\.)*"'
_STRING = "|".join(form.replace('"', quote) for form in (_LONG, _SHORT) for quote in "\"'")
_TOKEN = re.compile(
    rf"^(?P<indent> *){_LONG}$|{_STRING}|(?P<comment> *#[^\n]*)|(?P<open>[(\[{{])|(?P<close>[)\]}}])",
    re.MULTILINE | re.DOTALL,
)
"""Enough of Python 3.10's tokens to find comments and docstrings. `tokenize` would slow down the server's start."""


@cache
def bundle(script: Path) -> tuple[str, ...]:
    """The words to put after `python -c`. The first takes the others off `sys.argv`, before the script sees that.

    With the modules that it imports as `from .module import name`. In base64, since Kubernetes expands `$`, and
    without spaces, since some entry points do not quote their arguments."""
    packed = base64.b64encode(_compressed(script, main=[*_sources(script)][-1])).decode()
    first, *others = (packed[start : start + ARGUMENT_LENGTH] for start in range(0, len(packed), ARGUMENT_LENGTH))
    text = f"'{first}'" + "+__import__('sys').argv.pop(1)" * len(others)
    return f"exec(__import__('zlib').decompress(__import__('binascii').a2b_base64({text})),{{}})", *others


@cache
def library(module: Path) -> bytes:
    """A compressed program that only imports the module, as `_wingbeat.sdk.*`."""
    return _compressed(module, main="")


def _compressed(script: Path, *, main: str) -> bytes:
    return zlib.compress(_PROGRAM.format(sources=_sources(script), main=main).encode(), 9)


@cache
def in_place_of_a0(script: Path) -> tuple[str, ...]:
    """The words to put before `a0 ...`, so that `script` runs instead, in the interpreter of `a0`. See prelude.py."""
    prelude = _without_prose(Path(__file__).with_name("prelude.py").read_text(encoding="utf-8"))
    packed = base64.b64encode(prelude.encode()).decode()  # That `python3` may lack zlib.
    return "python3", "-ISc", f"exec(__import__('binascii').a2b_base64('{packed}'))", *bundle(script)


def _without_prose(source: str) -> str:
    """Without comments, and with empty docstrings. All other text keeps its syntax and its line number."""
    depth = 0

    def replace(token: re.Match[str]) -> str:
        nonlocal depth
        depth += {"open": 1, "close": -1}.get(token.lastgroup or "", 0)
        if token["indent"] is not None and not depth:
            return token["indent"] + '""' + "\n" * token[0].count("\n")
        return "" if token["comment"] else token[0]

    return _TOKEN.sub(replace, source)


@cache
def _sources(path: Path) -> dict[str, str]:
    """By module name, in import order."""
    source = _without_prose(path.read_text(encoding="utf-8"))
    sources: dict[str, str] = {}
    for dots, name in re.findall(r"^from (\.+)([\w.]+) import", source, re.MULTILINE):
        sources |= _sources(path.parents[len(dots) - 1] / f"{name.replace('.', '/')}.py")
    parts = path.relative_to(Path(__file__).parents[1]).with_suffix("").parts
    return sources | {".".join(("_wingbeat", *parts)): source}
