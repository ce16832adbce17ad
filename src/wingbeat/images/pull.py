"""Pulls an image into the store as a SIF file. It runs in the builder's process."""

from __future__ import annotations

import datetime as dt
import os
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from wingbeat.images import running
from wingbeat.images.failures import BuildFailed
from wingbeat.images.limits import Limits
from wingbeat.images.recipe import digest_of
from wingbeat.images.resolve import may_move
from wingbeat.images.store import APPTAINER, SIF, Environment, EnvironmentStore
from wingbeat.images.tags import Version
from wingbeat.images.tools import NO_ROOM, code_text, tail
from wingbeat.sdk.filesystem.removal import remove_tree
from wingbeat.sdk.text.words import size_text

_DEFAULTS = {"APPTAINER_MKSQUASHFS_ARGS": "-mem 512M"}
"""mksquashfs otherwise takes a quarter of the host's memory, which on a login node exceeds the limit of builds."""
_IN_USE = dt.timedelta(minutes=10)
"""A copy that was used so recently probably belongs to a run that goes on."""


def digest_of_version(version: Version) -> str:
    return digest_of([APPTAINER, version.reference, *filter(None, [version.nonce])])


def pull(
    source: str,
    version: Version,
    program: str,
    store: EnvironmentStore,
    log: running.Log,
    limits: Limits,
    environ: Mapping[str, str],
) -> Environment:
    """`source` is the name under which that version is stored. Raises BuildFailed."""
    digest, layers = digest_of_version(version), (f"pulled from {version.reference}",)
    with store.build(digest, lambda: log.say("another pull of this image is in progress; waiting")) as stage:
        if stage is not None:
            file = stage.directory / SIF
            _download(version.reference, program, file, log, limits, environ)
            if (size := file.stat().st_size) > limits.environment_bytes:
                raise BuildFailed(
                    f"it has {size_text(size)}; raise the limit with the server option --image-max-size SIZE"
                )
            store.set_name(source, digest)
            stage.commit(
                Environment(
                    digest=digest,
                    interpreter="",
                    python_version="",
                    sdk_version="",
                    engine=APPTAINER,
                    layers=layers,
                    size=size,
                    created_at=dt.datetime.now(dt.UTC),
                )
            )
        pulled = store.get(digest)
    assert pulled is not None
    if version.nonce:
        _remove_earlier_copies(store, pulled)
    log.say(f"image {source} is ready")
    return pulled


def _remove_earlier_copies(store: EnvironmentStore, pulled: Environment) -> None:
    """An image without a known digest is pulled for each run, and no later run uses that copy."""
    for info in store.list(measure=False):
        if info.environment.layers == pulled.layers and info.last_used < pulled.created_at - _IN_USE:
            store.remove(info.environment.digest)


def _download(
    source: str, program: str, file: Path, log: running.Log, limits: Limits, environ: Mapping[str, str]
) -> None:
    # Unpacked outside the store, which may be on a network file system.
    scratch = tempfile.mkdtemp(prefix="wingbeat-pull-", dir=environ.get("APPTAINER_TMPDIR"))
    path = os.pathsep.join([str(Path(program).parent), environ.get("PATH", "")])
    env = {**_DEFAULTS, **environ, "APPTAINER_TMPDIR": scratch, "APPTAINER_CACHEDIR": scratch, "PATH": path}
    command, deadline = [program, "build", str(file), source], time.monotonic() + limits.build_seconds
    try:
        ended = running.run(command, log=log, limits=limits, deadline=deadline, env=env)
    except FileNotFoundError:
        raise BuildFailed("apptainer is not on the server's PATH; install or load it, and restart the server") from None
    finally:
        remove_tree(scratch)
    if ended.code:
        advice = "Check the image's name and tag. For a private image, run `apptainer registry login` on the server"
        if may_move(source):
            advice += ". A stored copy of `latest` may be outdated, so without a registry name a version or a .sif file"
        if NO_ROOM.lower() in ended.said.lower():
            advice = f"Free up space in {Path(scratch).parent} or {file.parents[2]}, or set APPTAINER_TMPDIR"
        raise BuildFailed(f"apptainer: {code_text(ended.code)}\n{tail(ended.said)}\n{advice}")
