"""Masks the secrets of a run in what its attempts report, before that is stored."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import Transition
from wingbeat.plugins.attempt.results import masked
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import PluginPhase, RunId
from wingbeat.storage import Storage
from wingbeat.storage.error_file import mask_error_file


class RunSecrets(Protocol):
    """The control plane's `RunMasks`."""

    async def declare(self, run: RunId, names: Iterable[tuple[str, str]], *, reread: bool = False) -> Mask: ...

    async def of(self, run: RunId) -> Mask: ...


async def declare_secrets(secrets: RunSecrets, context: TaskExecutionContext, *, reread: bool = False) -> Mask:
    """Add the task's secrets to the mask of its run, and return that."""
    names = [(each.group, each.key) for each in context.template.security_context.secrets]
    return await secrets.declare(context.id.run_id, names, reread=reread)


async def masked_report(
    secrets: RunSecrets, storage: Storage | None, context: TaskExecutionContext, transition: Transition
) -> Transition:
    """The transition without the run's secrets, which are also removed from the attempt's error file.
    Raises StorageUnavailable."""
    # A pod may have got a newer value than the one that was read before its start.
    has_ended = transition.phase is PluginPhase.SUCCESS or transition.error is not None
    mask = await declare_secrets(secrets, context, reread=has_ended)
    if transition.error is not None:
        mask = await mask_stored_error(secrets, storage, context)
    return masked(transition, mask.text) if mask else transition


async def mask_stored_error(secrets: RunSecrets, storage: Storage | None, context: TaskExecutionContext) -> Mask:
    """Remove the run's secrets from the attempt's error file, if it has one. Raises StorageUnavailable."""
    mask = await secrets.of(context.id.run_id)
    if mask and storage is not None:
        await mask_error_file(storage, context.paths.error, mask.text)
    return mask
