"""The rule that decides whether an earlier result may be used. It is pure.

A result is reused only if its call succeeded without a debugger; its code, inputs and environment are equal; its
files are whole and unchanged; no call below it had failed; and no call that it waited for has run again. A missing fact
counts as changed.

For a call that was observed, its files are all those that it used, and a call that has run again counts only if it has
changed one of them, or if both have used the network.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from wingbeat.catalog.versions import changed_data
from wingbeat.control.data.code import changed_variable, code_of
from wingbeat.control.recovery.cluster_objects import described
from wingbeat.control.recovery.effects import Effects, History, first_change
from wingbeat.control.recovery.present import Present
from wingbeat.control.recovery.provenance import Provenance
from wingbeat.control.recovery.secret_versions import UNREADABLE
from wingbeat.images.resolve import may_move
from wingbeat.resources.dependencies import Read
from wingbeat.resources.observation import UNCHECKED, Access
from wingbeat.resources.records import Rerun
from wingbeat.sdk.filesystem.states import MISSING, UNKNOWN


class Cause(enum.Enum):
    FAILURE = enum.auto()
    DEBUGGED = enum.auto()
    """The user may have changed variables. No option waives it."""
    REQUEST = enum.auto()
    INPUTS = enum.auto()
    MISSING = enum.auto()
    """The records of the earlier call are gone."""
    CODE = enum.auto()
    IMAGE = enum.auto()
    """Also packages and outside modules."""
    SETTINGS = enum.auto()
    """Environment variables, the list of secrets, the pod template and the plugin's configuration."""
    SECRET_VALUE = enum.auto()
    SECRET_SCOPE = enum.auto()
    RUN = enum.auto()
    """The context, the run's identity and its resource caps."""
    FILES = enum.auto()
    LOST_OUTPUTS = enum.auto()
    FAILURE_BELOW = enum.auto()
    ORDER = enum.auto()
    ANSWER = enum.auto()
    """A task has an answer below it, which a person gave after another history."""


Waivers = frozenset[Cause]
"""The causes that the user has said do not count."""

UNCHANGED_CODE: Waivers = frozenset({Cause.IMAGE, Cause.SETTINGS, Cause.SECRET_VALUE, Cause.SECRET_SCOPE})
"""`--reuse-unchanged`"""
NAMED: Waivers = UNCHANGED_CODE | {Cause.MISSING, Cause.CODE, Cause.RUN, Cause.FILES, Cause.FAILURE_BELOW, Cause.ORDER}
"""`--reuse TASK`"""
OWN_VERSION: Waivers = frozenset({Cause.CODE, Cause.IMAGE, Cause.SECRET_VALUE})
"""`Cache("override", ...)`"""

_PARTS = {
    "the command": Cause.CODE,
    "the signature": Cause.CODE,
    "the query": Cause.CODE,
    "the list of images": Cause.IMAGE,
    "the list of secrets": Cause.SETTINGS,
    "the plugin configuration": Cause.SETTINGS,
    "the pod template": Cause.SETTINGS,
}


class RunReason(NamedTuple):
    """Why a call must run. Only people read `text`."""

    cause: Cause
    text: str


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """About one call and the earlier result that it might use. An empty text says that nothing is wrong."""

    failed_in: str = ""
    """The run in which the earlier call did not succeed."""
    request: str = ""
    """How the user has asked for the call to run."""
    comparison: tuple[Provenance, Present] | None = None
    """None for a condition."""
    other_inputs: str = ""
    other_code: str = ""
    """A change that the comparison does not cover, such as that of the task around a trace or a question."""
    lost_outputs: str = ""
    changed_outputs: str = ""
    order: str = ""
    """See `order.py`. The cache has none, because the user has declared the task pure."""
    effects: Sequence[Effects] | None = None
    """Of all the calls that `order` may mean, if it rests on nothing else."""
    history: History | None = None
    """For an observed result in a recovery. Without it, only the files that were read count."""
    will_be_observed: bool = False
    """For the cache. An entry of a plain run would keep the call's files unknown for good."""
    in_recovery: bool = True
    reused_names: frozenset[str] = frozenset()
    """The tasks that the user wants reused."""


class Decision(NamedTuple):
    """`reasons` are all that were found, in the order of the rule. The result is reused if all are waived."""

    reasons: tuple[RunReason, ...] = ()
    waivers: Waivers = frozenset()

    @property
    def reason(self) -> RunReason | None:
        """Why the call runs."""
        return next((each for each in self.reasons if each.cause not in self.waivers), None)

    @property
    def causes(self) -> set[Cause]:
        return {each.cause for each in self.reasons}

    @property
    def kept(self) -> Rerun:
        """For the record of a reused call."""
        if Cause.ORDER in self.causes:
            return Rerun.KEPT_AFTER
        if self.causes - UNCHANGED_CODE:
            return Rerun.KEPT
        return Rerun.KEPT_UNCHANGED if self.reasons else Rerun.NONE


def decide(facts: Facts, waivers: Waivers = frozenset()) -> Decision:
    reasons = [each for each in _reasons(facts) if each.text]
    if facts.comparison and facts.in_recovery and facts.comparison[0].has_answer:
        # Such a task runs even if its reuse is requested. Each of its conditions is then judged by itself.
        changed = [each for each in reasons if each.cause not in UNCHANGED_CODE]
        reasons += [RunReason(Cause.ANSWER, f"it asks a question, and {each.text}") for each in changed[:1]]
    return Decision(tuple(reasons), waivers)


def _reasons(facts: Facts) -> Iterator[RunReason]:
    """Here and below, a reason without a text is none."""
    if facts.failed_in:
        yield RunReason(Cause.FAILURE, f"it did not succeed in run {facts.failed_in}")
    if facts.comparison and (name := facts.comparison[0].debugged):
        yield RunReason(Cause.DEBUGGED, f"`{name}` ran under the debugger")
    yield RunReason(Cause.REQUEST, facts.request)
    yield RunReason(Cause.INPUTS, facts.other_inputs)
    if facts.comparison:
        yield from _changes(*facts.comparison, facts.reused_names)
        yield RunReason(Cause.FILES, next(_changed_files(*facts.comparison, facts.history), ""))
        if facts.will_be_observed and not (earlier := facts.comparison[0]).asked_to_observe:
            yield RunReason(Cause.FILES, f"run {earlier.run.run} did not record which files it used")
    yield RunReason(Cause.CODE, facts.other_code)
    yield RunReason(Cause.LOST_OUTPUTS, facts.lost_outputs)
    yield RunReason(Cause.FILES, facts.changed_outputs)
    if facts.comparison and facts.in_recovery and (failed := facts.comparison[0].failed_call):
        yield RunReason(Cause.FAILURE_BELOW, f"its call of `{failed}` had not succeeded")
    yield RunReason(Cause.ORDER, facts.order and _of_order(facts))


def _of_order(facts: Facts) -> str:
    if facts.effects is None or facts.comparison is None or any(each.unobserved for each in facts.effects):
        return facts.order
    (earlier, now), effects = facts.comparison, facts.effects
    if earlier.observed is None or earlier.missing:
        return facts.order
    for path, use in earlier.observed.files.items():
        is_as_read = use.access is Access.READ and now.file_states[path] == use.state
        if use.access is not Access.TOUCHED and not is_as_read and (name := first_change(effects, path)):
            return f"it uses {path}, which `{name}` has changed"
    name = next((each.connected for each in effects if each.connected), "")
    return f"it uses the network, as `{name}` has since" if name and earlier.observed.addresses else ""


def _changed_files(earlier: Provenance, now: Present, history: History | None) -> Iterator[str]:
    """What the chain's own calls have written since is no edit."""
    for path, use in earlier.observed.files.items() if earlier.observed and not earlier.missing else ():
        if use.access is Access.TOUCHED or use.state == UNCHECKED:
            continue
        state, last = now.file_states[path], history.last_writes.get(path) if history else None
        expected = {use.state, last.state if last and last.at > use.at else use.state} - {UNKNOWN}
        if use.access is Access.READ:
            if state not in expected:
                yield f"it {_verb(path, use.state)} {path}, which changed"
        elif history is not None:
            if history.replaced_at.get(path, 0.0) > use.at:  # A call in between may run, and need it as it was.
                expected = {use.state}
            at_start = history.at_start.get(path, state)
            is_known = history.unobserved_until < use.at
            if state == MISSING and MISSING not in expected:
                yield f"it wrote {path}, which is gone"
            elif (is_known and at_start not in expected) or (path in history.by_parents and state != at_start):
                yield f"it wrote {path}, which has changed since"


def _verb(path: str, state: str) -> str:
    return "looked for" if state == MISSING else "listed" if path.endswith("/") else "read"


def _changes(earlier: Provenance, now: Present, reused_names: frozenset[str]) -> Iterator[RunReason]:
    if earlier.missing:
        yield RunReason(Cause.MISSING, earlier.missing)
        return
    yield from _of_code(earlier, now, reused_names)
    yield from _of_environment(earlier, now)
    yield from _of_run(earlier, now)
    for files, version in zip(earlier.files, now.file_versions, strict=True):
        yield RunReason(Cause.FILES, changed_data("input", files.uris, files.version, version))


def _of_code(earlier: Provenance, now: Present, reused_names: frozenset[str]) -> Iterator[RunReason]:
    old, new = code_of(earlier.spec), code_of(now.call.spec)
    yield RunReason(Cause.CODE, now.edit)
    if not old.bundle and old.version != new.version:  # The code is in the image, whose tag may have moved.
        yield RunReason(Cause.CODE, "the version changed")
    if not old.bundle and old.image != new.image and old.version:
        yield RunReason(Cause.CODE, "the image changed")
    for part, cause in _PARTS.items():
        if old.parts[part] != new.parts[part]:
            yield RunReason(cause, f"{part} changed")
    for name, only_environment in now.redeployed:
        cause = Cause.IMAGE if only_environment else Cause.CODE
        yield RunReason(cause, f"the called task {name} has been deployed with other code since run {earlier.run.run}")
    for name, kept in earlier.kept_calls:
        if name not in reused_names:
            cause = Cause.IMAGE if kept == Rerun.KEPT_UNCHANGED else Cause.CODE
            yield RunReason(cause, f"its call of `{name}` had been reused only by request")


def _of_environment(earlier: Provenance, now: Present) -> Iterator[RunReason]:
    old, new = code_of(earlier.spec), code_of(now.call.spec)
    yield RunReason(Cause.SETTINGS, changed_variable(old.variables, new.variables))
    yield RunReason(Cause.SETTINGS, changed_variable(earlier.variables, now.call.variables))
    yield RunReason(Cause.SETTINGS, changed_variable(earlier.server_variables, now.server_variables))
    for secret, (digest, scope) in zip(earlier.secrets, now.secrets, strict=True):
        if not secret.digests or UNREADABLE in secret.digests:
            text = f"run {secret.run.run} did not record the version of {described(secret.group, secret.key)}"
            yield RunReason(Cause.SECRET_SCOPE, text)
        elif secret.digests != (digest,):
            cause = Cause.SECRET_VALUE if secret.scopes == (scope,) else Cause.SECRET_SCOPE
            yield RunReason(cause, f"{described(secret.group, secret.key)} changed")
    yield RunReason(Cause.IMAGE, now.image_change)
    for use in earlier.images:
        if may_move(use.image):
            yield RunReason(Cause.IMAGE, f"the tag of the image {use.image} may have moved; name a version instead")
    yield RunReason(Cause.SETTINGS, now.edit_of_settings)
    yield RunReason(Cause.IMAGE, now.edit_of_images)


def _of_run(earlier: Provenance, now: Present) -> Iterator[RunReason]:
    call = now.call
    if earlier.caps and earlier.caps != call.caps:
        yield RunReason(Cause.RUN, f"run {earlier.run.run} had capped resources")
    if Read.CONTEXT in earlier.reads and earlier.context != now.context:
        yield RunReason(Cause.RUN, "the custom context changed")
    if Read.RUN in earlier.reads or now.mentions_run:
        yield RunReason(Cause.RUN, "it reads the name, the start time or a path of its run")
    read = {
        Read.PROJECT: (earlier.run.project, call.id.project),
        Read.DOMAIN: (earlier.run.domain, call.id.domain),
        Read.VERSION: (code_of(earlier.spec).version, code_of(call.spec).version),
    }
    for what, (before, after) in read.items():
        if what in earlier.reads and before != after:
            yield RunReason(Cause.RUN, f"it reads its {what}, which changed")
    if earlier.deployed and (earlier.run.project, earlier.run.domain) != (call.id.project, call.id.domain):
        yield RunReason(Cause.RUN, "it called the deployed tasks of another project or domain")
