"""What the store records of a ready environment."""

from __future__ import annotations

import datetime as dt

import msgspec


class Environment(msgspec.Struct, frozen=True, kw_only=True):
    """A ready environment, as its ready.json says."""

    digest: str
    parent: str = ""
    """The environment that it was cloned from; empty for a base."""
    interpreter: str
    """Absolute path of its Python."""
    python_version: str
    sdk_version: str
    variables: dict[str, str] = {}
    """Of `env` layers, in their order, not expanded."""
    workdir: str = ""
    """As the image says it; empty is none."""
    conda_prefix: str = ""
    """If it is a conda environment, the path in the image at which it was built."""
    has_tree: bool = False
    """`tree/` holds copied files, each below its absolute path in the image."""
    layers: tuple[str, ...] = ()
    """One line a layer, for people."""
    size: int = 0
    """Bytes that removing it frees: in ready.json when it was built, and from `list` and `prune` at that time."""
    created_at: dt.datetime
    boot: str = ""
    """The computer's start during which it was made."""
    build_run: str = ""
    """`org/project/domain/run`"""
    engine: str = ""
    """`podman` or `docker` where it is an image of theirs and nothing of it is here; or `APPTAINER`."""
    container: str = ""
    """The name of that image."""
    project: str = ""
    """The only project that may use it on a server that separates them; empty if all may."""
    sandboxed: bool = False
    """Built under `--isolation sandbox`, so that none of its code has run on the host."""
    has_manifest: bool = False
    """False if an earlier release built it."""


class EnvironmentInfo(msgspec.Struct, frozen=True, kw_only=True):
    environment: Environment
    last_used: dt.datetime
    leases: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    total_size: int = 0
    """Bytes, with the files that it shares."""
