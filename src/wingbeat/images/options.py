"""The options of pip that a layer may name, as options of uv. Pure.

What would write outside the environment, or have another Python take its place, is refused. What pip knows and uv
does not is left out where it means nothing here, and said.
"""

from __future__ import annotations

import shlex
from typing import Any

import msgspec

from wingbeat.images.failures import BadSpec
from wingbeat.images.limits import Limits

_OUTSIDE = {
    "--target": "installs outside the environment",
    "-t": "installs outside the environment",
    "--prefix": "installs outside the environment",
    "--root": "installs outside the environment",
    "--user": "installs outside the environment",
    "--python": "installs into another Python",
    "-p": "installs into another Python",
    "--system": "installs into the system Python",
    "--break-system-packages": "installs into the system Python",
    "--directory": "changes the working directory",
    "--project": "changes the working directory",
    "--cache-dir": "writes to another cache",
    "--no-active": "installs into another environment",
    "--script": "installs into another environment",
    "--active": "is always in effect here",
    "--python-platform": "installs packages for another platform",
    "--python-version": "installs packages for another Python",
    "--config-file": "reads a file on the server",
    "--report": "writes a file",
    "--log": "writes a file",
    "--managed-python": "installs into another Python",
    "--python-preference": "installs into another Python",
    "--quiet": "hides errors",
    "-q": "hides errors",
    "--dry-run": "installs nothing",
    "--help": "installs nothing",
    "-h": "installs nothing",
    "--version": "installs nothing",
    "-V": "installs nothing",
    "--output-file": "writes a file",
    "-o": "writes a file",
    "--exact": "removes the SDK",
    "--editable": "is not kept with the environment",
    "-e": "is not kept with the environment",
}
"""Options that are refused, and why."""
_FILES = {"--requirement", "-r", "--requirements", "--constraint", "-c", "--constraints", "--override", "--overrides"}
"""Options that name a file, which would be one of this computer."""


class PipOptions(msgspec.Struct, frozen=True, kw_only=True):
    index_url: str = ""
    extra_index_urls: tuple[str, ...] = ()
    pre: bool = False
    extra_args: tuple[str, ...] = ()

    def arguments(self) -> list[str]:
        """For `uv pip install` and `uv sync`."""
        arguments = []
        if self.index_url:
            arguments += ["--index-url", self.index_url]
        for url in self.extra_index_urls:
            arguments += ["--extra-index-url", url]
        if self.pre:
            arguments += ["--prerelease", "allow"]
        return arguments + list(self.extra_args)


def read_pip_options(message: Any, limits: Limits) -> PipOptions:
    """Of a PipOptions message. Raises BadSpec."""
    for url in (message.index_url, *message.extra_index_urls):
        refuse_control_characters(url, "index_url")
        if len(url) > limits.text or url.startswith("-"):
            raise BadSpec(f"{url[:80]!r} is not a package index URL")
    if len(message.extra_args) > limits.text:
        raise BadSpec(f"its extra_args have {len(message.extra_args)} characters; at most {limits.text} are allowed")
    try:
        words = shlex.split(message.extra_args)
    except ValueError as error:
        raise BadSpec(f"its extra_args cannot be read ({error}): {message.extra_args[:200]!r}") from error
    return PipOptions(
        index_url=message.index_url,
        extra_index_urls=tuple(message.extra_index_urls),
        pre=message.pre,
        extra_args=tuple(check_arguments(words)),
    )


def check_arguments(words: list[str]) -> list[str]:
    """These words, if none is refused. Raises BadSpec."""
    for word in words:
        name = word.split("=", 1)[0]
        short = word[:2] if word.startswith("-") and not word.startswith("--") else ""
        for option in (name, short):
            if option in _OUTSIDE:
                raise BadSpec(f"the option {option} in its extra_args {_OUTSIDE[option]}; leave it out")
            if option in _FILES:
                raise BadSpec(
                    f"the option {option} in its extra_args names a file, and files on the server are not read; add "
                    'it to the build context: .with_requirements("requirements.txt")'
                )
        # clap takes unambiguous beginnings of long options for the option itself only where a program asks for it; uv
        # does not, so that a prefix like `--tar` is an error of uv's own.
        if "\0" in word or "\n" in word:
            raise BadSpec("its extra_args contain a line break")
    return words


def refuse_control_characters(text: str, what: str) -> None:
    if any(ord(character) < 32 or ord(character) == 127 for character in text):
        raise BadSpec(f"its {what} contains a control character: {text[:80]!r}")
