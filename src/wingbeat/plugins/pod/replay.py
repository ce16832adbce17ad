"""Gives a task's pod the replay hooks, and fails the task if its container cannot start with them.

A task that has turned replay off gets only the hooks for values."""

from __future__ import annotations

import datetime as dt
import hashlib
import re
from collections.abc import Sequence
from pathlib import Path

from cachetools import LRUCache

from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.plugins.attempt.replay import replay_variables, runs_sdk_command
from wingbeat.plugins.attempt.suspension import may_suspend
from wingbeat.plugins.common.references import escape
from wingbeat.plugins.container.requests import data_config
from wingbeat.plugins.pod.build import LABEL_RELAUNCHED
from wingbeat.plugins.pod.classify import disruption
from wingbeat.plugins.pod.patched import name_secrets
from wingbeat.plugins.pod.pods import ContainerStatus, Pod
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.pod.targets import PRIMARY
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk.bundle import in_place_of_a0, library
from wingbeat.sdk.replay import contract as hooks_contract
from wingbeat.sdk.runtime import editor, hooks_loader, proxied_loader
from wingbeat.sdk.runtime.bucket_proxy import PROXY_VARIABLE
from wingbeat.sdk.values import hooks as value_hooks
from wingbeat.storage import OutsideStorage, Storage, StorageUnavailable

HOOKS = Path(hooks_contract.__file__).with_name("hooks.py")
LOADER = Path(hooks_loader.__file__)
PROXIED_LOADER = Path(proxied_loader.__file__)
VALUE_HOOKS = Path(value_hooks.__file__)
OPT_OUT = "WINGBEAT_HOOKS"
"""If this variable of a task or run is `off`, the pod starts `a0` itself."""
REMEMBERED_RUNS = 10_000
ANNOTATION_HOOKS = "wingbeat.dev/replay"
"""On pods with the hooks."""
ANNOTATION_VALUES_ONLY = "wingbeat.dev/values-only"
"""Beside that, on pods that have only the hooks for values."""
REMEMBERED = dt.timedelta(hours=1)
"""After that, a run's copy of the hooks is written again."""
_START_CODES = (1, 2, 126, 127, 128)
"""Those of container runtimes, shells and init programs that cannot execute a command."""
_START_ERROR = re.compile(
    r"python3(?![.\w/]).*(not found|no such file|permission denied|cannot execute|loading shared libraries)"
    r"|(failed to spawn|not found|could not execute|unable to exec).*python3(?![.\w/])"
    r"|syntax error.*(\(|__import__)",  # An entry point has passed its arguments to a shell as one string.
    re.IGNORECASE,
)
_SDK_STARTED = "Flyte runtime started"


class ReplayHooks:
    """Adds the hooks to the pods of one namespace. A task that should have them never runs without them."""

    def __init__(self) -> None:
        self._stored: LRUCache[str, dt.datetime] = LRUCache(REMEMBERED_RUNS)
        """By the URI of a run's copy of the hooks, when it was written."""

    async def store(self, storage: Storage, context: TaskExecutionContext, contract: Contract) -> str:
        """Copy the hooks to the run's folder, which its tasks can read whatever their credentials. Returns the
        `location` for `add`; empty if they are not needed or cannot be stored."""
        if not replay_variables(context, contract):
            return ""
        digest = hashlib.sha256(data := library(HOOKS)).hexdigest()
        uri = f"{context.action.spec.run_output_base.rstrip('/')}/replay-hooks-{digest[:12]}"
        written = self._stored.get(uri)
        # A launch that has failed may have missed them.
        if written is None or context.generation or context.now - written > REMEMBERED:
            try:
                await storage.put(uri, data)
            except (OutsideStorage, StorageUnavailable, OSError):
                return ""
            self._stored[uri] = context.now
        return f"{digest} {uri}"

    def add(self, pod: Json, context: TaskExecutionContext, contract: Contract, location: str = "") -> None:
        """A pod whose launch does not get them stays unchanged. Without a `location`, it carries them itself."""
        annotations = pod["metadata"]["annotations"]
        variables = replay_variables(context, contract)
        if not (variables or (contract.replay and runs_sdk_command(context))):
            return
        if data_config(context.template) is not None:
            return
        container = next(each for each in pod["spec"]["containers"] if each["name"] == annotations[PRIMARY])
        if any(each["name"] == OPT_OUT and each.get("value", "").strip().lower() == "off" for each in container["env"]):
            return
        if any(each["name"] == editor.ADDRESS_VARIABLE for each in container["env"]):
            return  # The cluster's defaults have made it a debug session.
        # What a pod template puts in front of `a0` starts the hooks, as an entry point does.
        words = container["command" if "a0" in (container.get("command") or ()) else "args"]
        start = words.index("a0")
        annotations[ANNOTATION_HOOKS] = "true"
        if not variables:
            annotations[ANNOTATION_VALUES_ONLY] = "true"
            name_secrets(container, context.template)
            words[start:start] = in_place_of_a0(VALUE_HOOKS)
            return
        loader = PROXIED_LOADER if any(each["name"] == PROXY_VARIABLE for each in container["env"]) else LOADER
        words[start:start] = in_place_of_a0(loader if location else HOOKS)
        name_secrets(container, context.template)
        if location:
            variables = variables | {hooks_loader.HOOKS_VARIABLE: location}
        container["env"] = [
            *(each for each in container["env"] if each["name"] not in variables),
            *({"name": name, "value": escape(value)} for name, value in variables.items()),
        ]
        if may_suspend(context):
            pod["metadata"]["labels"][LABEL_RELAUNCHED] = "true"  # so that `handback` deletes it


def has_replay_hooks(pod: Pod) -> bool:
    return ANNOTATION_HOOKS in pod.metadata.annotations and ANNOTATION_VALUES_ONLY not in pod.metadata.annotations


def suspect(pod: Pod) -> ContainerStatus | None:
    """The task's container, if it has the hooks and its state may mean that it could not start with them."""
    if ANNOTATION_HOOKS not in pod.metadata.annotations or disruption(pod):
        return None
    primary = pod.metadata.annotations.get(PRIMARY)
    for each in pod.status.container_statuses:
        waiting, ended = each.state.waiting, each.state.terminated
        refused = waiting is not None and waiting.reason in ("CreateContainerError", "RunContainerError")
        if each.name == primary and (refused or (ended is not None and ended.exit_code in _START_CODES)):
            return each
    return None


def start_error(container: ContainerStatus, log: Sequence[str]) -> str:
    """What shows that a `suspect` failed because of the hooks' command; empty if the failure is its own."""
    state = container.state.terminated or container.state.waiting
    lines = [line.strip() for line in log or (state.message if state else "").splitlines() if line.strip()]
    if any(_SDK_STARTED in line for line in lines):
        return ""
    if not lines and (ended := container.state.terminated) and ended.exit_code in (126, 127):
        return f"exit code {ended.exit_code}"  # containerd can drop the output of a container that exits at once.
    return next((line for line in lines[-3:] if _START_ERROR.search(line[:1000])), "")


def cannot_start(pod: Pod, cause: str) -> PermanentPluginError:
    """For a `start_error`."""
    return PermanentPluginError(
        "HooksUnavailable",
        f"pod {pod.metadata.name} could not start with Wingbeat's hooks: {cause[:300]}. Its image needs python3 and "
        f'the SDK\'s own a0 on PATH, and any entry point must end in `exec "$@"`. Or set {OPT_OUT}=off in the '
        "task's env_vars: a relaunch may then repeat finished work, and values may change on their way",
    )
