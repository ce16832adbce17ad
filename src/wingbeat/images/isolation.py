"""Image builds under `--isolation sandbox`.

The builder is trusted: its launch can write the whole store. Every step that may run an image's code is wrapped in
bubblewrap (wrapper.py), and the builder treats all that a step leaves behind as untrusted.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
from flyteidl2.core.security_pb2 import Secret

from wingbeat.images.recipe import secret_variable
from wingbeat.machine import LaunchSpec, Mount

BASE_CACHE = "_base"
"""uv's cache for the base environments that projects share. No image's code sees it."""
_RUN_VARIABLES = ("_U_ORG_NAME", "FLYTE_INTERNAL_EXECUTION_PROJECT", "FLYTE_INTERNAL_EXECUTION_DOMAIN")


class BuildIsolation(msgspec.Struct, frozen=True, kw_only=True):
    """The server's side."""

    mounts: tuple[Mount, ...]
    """Of the builder's launch."""
    options: tuple[str, ...]
    """Of the builder's command."""
    per_project: bool
    """Whether an image belongs to the project that built it."""

    def launch(self, spec: LaunchSpec) -> LaunchSpec:
        """A `build-image` run, without the variables of its submitter, which could load code into the builder."""
        project = (f"--project={spec.action.project}",) if self.per_project else ()
        env = {name: spec.env[name] for name in _RUN_VARIABLES}
        return msgspec.structs.replace(spec, argv=(*spec.argv, *project), env=env, mounts=self.mounts)


class StepIsolation(msgspec.Struct, frozen=True, kw_only=True):
    """The builder's side: what steps see besides the system and their environment."""

    caches: Path
    """Holds uv's caches, one per project."""
    project: str = ""
    configuration: tuple[Path, ...] = ()
    """The administrator's index configuration."""
    hidden: tuple[Path, ...] = ()
    pythons: tuple[Path, ...] = ()
    """The installation that the environment is based on."""
    sources: tuple[Path, ...] = ()
    """The build context and copies of it. Build backends write there."""

    def cache(self, *, base: bool) -> Path:
        folder = self.caches / (BASE_CACHE if base else self.project or "_shared")
        folder.mkdir(mode=0o700, exist_ok=True)
        return folder


def is_builder(template: Any, command: tuple[str, ...]) -> bool:
    """Whether a task runs exactly the builder's `command`, and adds nothing to its process but build secrets."""
    container = template.container
    return (
        template.type == "python"
        and tuple(container.args) in (command, (*command, "--force"))
        and not (container.command or container.env or template.custom.fields)
        and all(
            secret.mount_requirement == Secret.MountType.ENV_VAR and secret.env_var == secret_variable(secret)
            for secret in template.security_context.secrets
        )
    )
