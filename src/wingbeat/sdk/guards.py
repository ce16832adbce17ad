"""What happens to a patch that does not fit the installed SDK.

A patch that guards a result, stored data or a secret must fail the call that it guards. Only a speed-up or a
convenience may turn itself off. A guard that whole tasks or commands depend on refuses those, and is `required` in
`internals.py`. Every other guard is listed here.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from importlib import import_module
from typing import Any

from .needs import installed, replace, resolve, unmet

_TASKS_AND_TRACES = (
    *(f"flyte.extend:TaskTemplate.{name}" for name in ("__call__", "aio")),
    "flyte._internal.controllers.remote:RemoteController.get_action_outputs",  # Every trace begins with it.
)
_BUNDLES_OF_ANY_FILES = (
    "flyte._code_bundle:build_code_bundle(additional_files)",
    "flyte._code_bundle:build_code_bundle_from_relative_paths",
    "flyte._code_bundle._utils:list_all_files",
)
GUARDED_CALLS = {
    "client outputs of failed runs": tuple(
        f"flyte.remote:ActionDetails.{name}" for name in ("outputs", "output_literals", "typed_outputs")
    ),
    "client directory uploads": ("flyte.remote:upload_dir",),
    "client inputs on the command line": ("flyte.cli._params:FlyteLiteralConverter",),
    "client settings files": ("flyte.remote:Settings.parse_yaml",),
    "complete folder uploads": ("flyte.io:Dir.from_local", "flyte.io:Dir.from_local_sync"),
    "whole objects in buckets": ("obstore.fsspec:FsspecStore.__init__",),
    "links in code bundles": _BUNDLES_OF_ANY_FILES,
    "credentials in code bundles": _BUNDLES_OF_ANY_FILES,
    "private image builds": ("flyte._internal.imagebuild.remote_builder:RemoteImageBuilder.build_image",),
    "confinement of flyte.sandbox code": ("flyte.sandbox:create",),
    "client app selection": ("flyte.app:AppEnvironment.container_cmd",),
    "client app variables": ("flyte:with_servecontext(env_vars)",),
    "apps acting as their caller": ("flyte:init_passthrough",),
    "unique storage paths": ("flyte.models:RawDataPath.get_random_remote_path",),
    "secret masking": ("flyte:trace",),  # In a pod. Elsewhere, a task with secrets is refused.
    "queues of deployed tasks": ("flyte.remote:TaskDetails.override(queue)",),
    "values as they were sent": ("flyte.types:TypeEngine.to_literal",),
    "pandas frames as they were sent": ("flyte.io.extend:DataFrameTransformerEngine.encode",),
    # Only in a task that has been relaunched or retried:
    "replay": _TASKS_AND_TRACES,
    "replay of calls in threads": _TASKS_AND_TRACES,
    "replay of deployed tasks": ("flyte.remote:Task.get",),
    "replay of conditions": ("flyte:new_condition",),
    "replay of started runs": ("flyte:run", "flyte:with_runcontext"),
    "replay of task versions": ("flyte.remote:Task.get",),
}
"""By feature, the calls that it guards. With `(name)`, only calls that pass a value for that argument."""


class SdkIncompatible(RuntimeError):
    """A call was refused, because its result could be wrong with this SDK."""


def refusal(subject: str, feature: str, problem: str) -> str:
    return (
        f"{subject} is refused, because Wingbeat's feature {feature!r}, which guards it, does not fit flyte "
        f"{import_module('flyte').__version__}: {problem}. Use the server's version of flyte, or upgrade Wingbeat and "
        "its client plugin."
    )


def install_or_refuse(feature: str, needs: tuple[str, ...], install: Callable[[], None]) -> None:
    """Once in a process: install the patch, or else refuse the calls that it guards, if there are any."""
    if feature in installed():
        return
    installed().add(feature)
    if problem := unmet(needs):
        refuse_calls(feature, problem)
    else:
        install()


def refuse_calls(feature: str, problem: str, *, when: Callable[[], bool] = lambda: True) -> None:
    """Make the calls that `feature` guards raise, now that `problem` keeps it from being installed."""
    for entry in GUARDED_CALLS.get(feature, ()):
        call, _, argument = entry.removesuffix(")").partition("(")
        message = refusal(call.replace(":", "."), feature, problem)
        with contextlib.suppress(LookupError):  # Nobody can make a call that this SDK does not have.
            resolve(call)
            replace(call, functools.partial(_refusing, message=message, argument=argument, when=when))


def _refusing(original: Any, *, message: str, argument: str, when: Callable[[], bool]) -> Any:
    @functools.wraps(original, updated=())
    def refusing(*args: Any, **kwargs: Any) -> Any:
        if when() and (not argument or kwargs.get(argument)):
            raise SdkIncompatible(message)
        return original(*args, **kwargs)

    if hasattr(original, "aio"):  # A wrapper of an unknown kind.
        vars(refusing)["aio"] = _refusing(original.aio, message=message, argument=argument, when=when)
    return refusing
