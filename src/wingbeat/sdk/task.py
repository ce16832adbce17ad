"""Prepares the SDK in the processes of a task or app, and refuses to run where a required patch does not fit."""

from __future__ import annotations

import contextlib
import json
import os
import sys
from importlib import import_module
from importlib.metadata import entry_points

from . import internals
from .client import bundle_files, plugin
from .filesystem.roots import STORAGE_VARIABLE
from .guards import install_or_refuse
from .replay import hooks as replay
from .runtime import bucket_proxy, editor, links, masking, passthrough, storage, termination, unpickling

REFUSED = 78
"""The exit code of a refusal. Its message starts with `REFUSAL`."""
REFUSAL = "wingbeat: incompatible SDK: "


def _patch(*, main: bool) -> dict[str, str]:
    """Apply the patches that fit. Returns the reason for each that does not."""
    if main:  # Other processes may be clients, such as a `flyte run` that the task starts.
        internals.installed().add("task")
    for optional in (passthrough, links):
        install_or_refuse(optional.FEATURE, internals.FEATURES[optional.FEATURE].needs, optional.install)
    problems = {feature.FEATURE: feature.install() for feature in (storage, bucket_proxy, masking)}
    if main:
        replay.install()
        problems[termination.FEATURE] = termination.install()
    plugin.register_shared()
    if bundle_files.TASK_BUNDLES not in internals.installed() and not internals.problem(bundle_files.TASK_BUNDLES):
        internals.installed().add(bundle_files.TASK_BUNDLES)
        bundle_files.bypass_bundle_cache()  # It is in the home folder, which outlives the task on a host or on Slurm.
    return {feature: problem for feature, problem in problems.items() if problem}


def install() -> str:
    """Returns "" on success, otherwise why this SDK does not fit."""
    problems = _patch(main=True)
    # The SDK would load our plugin in every task. Loaded in a zygote, it is imported and probed only once.
    for point in entry_points(group="flyte.plugins.types"):
        if point.name in ("wingbeat", "wingbeat-client"):
            with contextlib.suppress(Exception):  # The SDK tries again, and reports the error.
                point.load()()
    return "; ".join(problems.values())


def require(*, main: bool = True) -> None:
    """Install, and exit if this launch needs a patch that does not fit."""
    if main:
        editor.install()
        if "--pkl" in sys.argv:
            unpickling.install(sys.argv[0].rpartition("/")[2])
    risks = {
        storage.FEATURE: os.environ.get(STORAGE_VARIABLE) and "files could be lost",
        bucket_proxy.FEATURE: "it cannot use the bucket",
        masking.FEATURE: json.loads(os.environ.get(masking.SOURCES_VARIABLE, "[]")) and "errors could reveal secrets",
        termination.FEATURE: sys.argv[0].rpartition("/")[2] != "fserve" and "a terminated task could succeed",
    }
    for feature, problem in _patch(main=main).items():
        if risks[feature]:
            version = getattr(import_module("flyte"), "__version__", "")
            print(
                f"{REFUSAL}Wingbeat's {feature} does not work with flyte {version} in {sys.prefix}, so "
                f"{risks[feature]}: {problem}. Use another version of flyte, or upgrade Wingbeat; `wingbeat doctor` "
                "checks each environment.",
                file=sys.stderr,
                flush=True,
            )
            sys.exit(REFUSED)
    replay.enable()
