"""The labels that ask for a recovery, and what the server reports about reused results."""

from __future__ import annotations

import msgspec

from wingbeat.sdk.recovery_keys import ANNOTATION_PLAN as ANNOTATION_PLAN
from wingbeat.sdk.recovery_keys import LABEL_OBSERVE as LABEL_OBSERVE
from wingbeat.sdk.recovery_keys import LABEL_RECOVER_FROM as LABEL_RECOVER_FROM
from wingbeat.sdk.recovery_keys import LABEL_RERUN as LABEL_RERUN
from wingbeat.sdk.recovery_keys import LABEL_REUSE as LABEL_REUSE
from wingbeat.sdk.recovery_keys import LABEL_REUSE_UNCHANGED as LABEL_REUSE_UNCHANGED

REUSE_UNCHANGED = "--reuse-unchanged"
IF_INPUTS_CHANGE = "only if its inputs change"
"""The reason of reusable calls that wait for one that runs."""


class Calls(msgspec.Struct, frozen=True):
    """`count` actions of one task, trace or condition."""

    name: str
    count: int
    reason: str = ""


class PlannedCalls(msgspec.Struct, frozen=True):
    """Calls that will run. `override` is the option of `wingbeat run` that disregards the reason, if there is one."""

    name: str
    count: int
    reason: str
    override: str
    after: str = ""
    """If they run only because they wait for a call that runs: its name."""


class RecoveryPlan(msgspec.Struct, frozen=True):
    """What a recovery would do if its tasks repeated their calls. While it is `pending`, ask again.

    A run that has `receipt` as its annotation wingbeat.dev/recovery-plan reports how it differed from the plan."""

    source: str = ""
    reusable: tuple[Calls, ...] = ()
    run: tuple[PlannedCalls, ...] = ()
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    receipt: str = ""
    pending: bool = False


class RecoveryReport(msgspec.Struct, frozen=True):
    """What a run has reused so far, and why its other actions ran. `source` is empty if it is no recovery."""

    source: str = ""
    reused: tuple[Calls, ...] = ()
    ran: tuple[Calls, ...] = ()
    warnings: tuple[str, ...] = ()
    differences: tuple[str, ...] = ()
    """From its plan, if it had one."""
