"""Which stored environments the image references of tasks stand for."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable

from wingbeat.images.environments import base_name
from wingbeat.images.resolve import Base, Here, Named, resolve
from wingbeat.images.store import EnvironmentInfo
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.container.apptainer import source_of


def named_by(images: Iterable[tuple[str, str]]) -> Callable[[EnvironmentInfo], bool]:
    """A test for the environments of these images, each after the project that uses it."""
    digests, names = set(), set()
    for project, image in images:
        rule = resolve(image, Here(interpreter="", python="none"))
        if isinstance(rule, Named):
            digests.add(rule.digest)
            names.add((project, rule.name))
            continue
        if isinstance(rule, Base):
            names.add((project, base_name(rule)))
        with contextlib.suppress(PermanentPluginError):
            names.add((project, source_of(image)))

    def is_named(info: EnvironmentInfo) -> bool:
        usable = (name for project, name in names if info.environment.project in ("", project))
        endings = tuple(f"/{name}" for name in usable)  # A stored name may begin with an engine or a project.
        return info.environment.digest in digests or any(f"/{name}".endswith(endings) for name in info.names)

    return is_named
