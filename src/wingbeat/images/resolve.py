"""Which rule an image reference (`container.image` of a task) falls under. Pure: looks at words, not at the disk.

- `env:<name>:<tag>@<digest>` is what our own builder answers: the environment of that digest.
- The SDK's default image (`ghcr.io/flyteorg/flyte:py3.12-v2.12.1`; its tag is made by the SDK's
  `Image._get_default_image_for`) is the server's own Python where version and SDK fit, else an environment of them.
- Anything else (`Image.from_base`) cannot be had without containers: a refusal, or by choice the server's own Python.
- With containers, every image that is not ours is what it says: one of a registry, or of this computer.
- With Apptainer, so is every image that is neither ours nor the SDK's default.

Where the result has another minor version of the SDK than the task, environments.py puts an `Overlay` on it.
"""

from __future__ import annotations

import re
from typing import Literal

import msgspec

from wingbeat.common.installation import MINIMUM_SDK as MINIMUM_SDK
from wingbeat.common.installation import sdk_too_old as sdk_too_old
from wingbeat.sdk.text import advice

PREFIX = "env:"
"""Before the name and digest of an environment."""
BUILDER = "wingbeat:builder"
"""The image of the task that builds images."""

Unknown = Literal["own", "refuse"]
"""What becomes of a task whose image is neither ours nor the SDK's default."""

_ENVIRONMENT = re.compile(r"env:(?P<name>[^@\s]+)(?:@(?P<digest>[0-9a-f]{24}))?")
_DEFAULT = re.compile(r"(?:^|/)flyte:py(?P<python>\d+\.\d+)(?:-v(?P<sdk>[^/@\s]+))?$")
_MINOR = re.compile(r"(\d+)\.(\d+)")


class Here(msgspec.Struct, frozen=True, kw_only=True):
    """The server's own Python, which tasks without an environment of their own run in."""

    interpreter: str
    python: str = ""
    """`3.12`; empty fits everything."""
    sdk: str = ""
    """The version of flyte in it; empty fits everything."""
    unknown: Unknown = "own"
    containers: bool = False
    """Whether tasks run in containers of their images."""
    prebuilt: bool = False
    """Whether only those do whose image cannot be an environment."""


class Own(msgspec.Struct, frozen=True):
    """The server's own Python, and why, in words for the action's details (empty when there is nothing to say)."""

    reason: str = ""


class Named(msgspec.Struct, frozen=True):
    """An environment that was built from an image specification."""

    name: str
    """`flyte:<tag>`"""
    digest: str = ""
    """Empty in references of old: by name then."""
    project: str = ""
    """Who asks, on a server where images belong to projects."""


class Base(msgspec.Struct, frozen=True):
    """An environment with nothing but this Python and this SDK."""

    python: str
    sdk: str


class Overlay(msgspec.Struct, frozen=True):
    """An environment with this SDK, which finds all other packages in the interpreter that it extends."""

    interpreter: str
    python: str
    sdk: str


class Foreign(msgspec.Struct, frozen=True):
    """A real image, by its name."""

    name: str


class Refused(msgspec.Struct, frozen=True):
    message: str
    prebuilt: bool = False
    """Whether the image is valid, and only this server cannot run it."""


Rule = Own | Named | Base | Foreign | Refused


def reference(name: str, digest: str) -> str:
    """What stands for an environment in a task."""
    return f"{PREFIX}{name}@{digest}"


def is_prebuilt(image: str) -> bool:
    """Whether only a container can provide the image: it is neither an environment nor the SDK's default."""
    return isinstance(resolve(image, Here(interpreter="", prebuilt=True)), Foreign)


def may_move(image: str) -> bool:
    """By the convention that Kubernetes also follows when it decides whether to pull."""
    name = image.rpartition("/")[2]
    return bool(name) and "@" not in name and name.partition(":")[2] in ("", "latest")


def resolve(image: str, here: Here) -> Rule:
    """The rule for an image reference."""
    if image == BUILDER:
        return Own()
    if image.startswith(PREFIX):
        match = _ENVIRONMENT.fullmatch(image)
        if match is None:
            return Refused(
                f"the image {image[:200]!r} is not a valid reference to an environment of this server; before you run "
                f"again, {advice.CLEAR_CACHE()}"
            )
        return Named(match["name"], match["digest"] or "")
    default = _DEFAULT.search(image)
    if image and (here.containers or (here.prebuilt and (default is None or "://" in image))):
        return Foreign(image)
    if default is not None:
        python, sdk = default["python"], default["sdk"] or here.sdk
        if here.python in ("", python) and same_minor(sdk, here.sdk):
            return Own(f"image {image}: it runs in the server's own Python {python} ({here.interpreter})")
        # `+` cannot be in the tag of an image.
        return Base(python, sdk.replace("-", "+", 1) if ".dev" in sdk else sdk)
    if not image:
        return Own(f"no image specified: it runs in the server's own Python {here.python} ({here.interpreter})")
    if here.unknown == "refuse":
        return Refused(
            f"this server cannot run the prebuilt image {image!r}. To use the server's own Python and packages "
            "instead, set the server option --unknown-images own. To get the image's packages, describe them with "
            "flyte.Image.from_debian_base().with_..., or for a task set the server option --images apptainer",
            prebuilt=True,
        )
    return Own(
        f"image {image} is not built here: it runs in the server's own Python {here.python} ({here.interpreter})"
    )


def image_to_build_on(base_image: str, python: str) -> str:
    """The default image with the Python that a build uses: that of its base if it is a default image, else `python`."""
    return base_image if _DEFAULT.search(base_image) else f"flyte:py{python}"


def is_only_python(base_image: str, python: str) -> bool:
    """Whether an environment of that Python version stands for this base image, as for `from_debian_base`."""
    return base_image in ("", f"python:{python}-slim-bookworm") or _DEFAULT.search(base_image) is not None


def same_minor(theirs: str, ours: str) -> bool:
    """Whether two versions of the SDK agree in what they write into tasks. True where one of them is unknown."""
    a, b = _MINOR.match(theirs), _MINOR.match(ours)
    return a is None or b is None or a.groups() == b.groups()
