"""What a run asks of its recovery: the run to continue, and the tasks to reuse or to run anyway."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Annotated, Any

import msgspec
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection
from wingbeat.resources import ActionRecord, RunId
from wingbeat.resources.caps import ANNOTATION_CAPS
from wingbeat.resources.reuse import (
    ANNOTATION_PLAN,
    LABEL_OBSERVE,
    LABEL_RECOVER_FROM,
    LABEL_RERUN,
    LABEL_REUSE,
    LABEL_REUSE_UNCHANGED,
)
from wingbeat.sdk.text import advice

_LISTED = 20
_PLANNED_NAMES = 1000
_NAME = r"\A[^\x00]{0,256}\Z"
_Name = Annotated[str, msgspec.Meta(pattern=_NAME)]
_Count = Annotated[int, msgspec.Meta(ge=0, lt=2**31)]
_NAMES = "SELECT DISTINCT display_name, task_name FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ?"
_ORIGINS = (
    "SELECT recovered_from FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? "
    "AND recovered_from <> ''"
)


class Plan(msgspec.Struct, frozen=True):
    """It is read from the stored RunSpec, so every replica has the same."""

    forced: frozenset[str]
    """Names of actions."""
    reuse: frozenset[str]
    rerun: frozenset[str]
    overwrites_cache: bool
    variables: dict[str, str]
    earlier: str
    """The run that it recovers."""
    reuses_unchanged: bool = False
    caps: str = ""
    """The annotation of a run whose resource requests are capped."""
    observes: bool = False


class Receipt(msgspec.Struct, frozen=True):
    """What a run keeps of the plan that its user saw. It only affects reports."""

    expected: Annotated[dict[_Name, tuple[_Count, _Count]], msgspec.Meta(max_length=_PLANNED_NAMES)] = {}
    """By name, how many calls are reused and how many run."""

    @classmethod
    def of(cls, expected: dict[str, tuple[int, int]]) -> Receipt:
        """Without what exceeds the limits."""
        names = [name for name in expected if re.match(_NAME, name)][:_PLANNED_NAMES]
        return cls({name: expected[name] for name in names})

    def encode(self) -> str:
        return msgspec.json.encode(self).decode()


def take_receipt(run_spec: RunSpec) -> Receipt:
    """Remove it, so that neither pods nor reruns inherit it. Raises InvalidRequest."""
    annotations = run_spec.annotations.values
    if ANNOTATION_PLAN not in annotations:
        return Receipt()
    try:
        return msgspec.json.decode(annotations.pop(ANNOTATION_PLAN), type=Receipt)
    except msgspec.MsgspecError:
        raise InvalidRequest(f"the annotation {ANNOTATION_PLAN} is not the receipt of a plan; remove it") from None


@lru_cache(maxsize=256)
def plan_of(run_spec: bytes) -> Plan:
    spec = RunSpec.FromString(run_spec)
    recovers = spec.relation.relation_type == RelationType.RELATION_TYPE_RECOVER
    return Plan(
        forced=frozenset(spec.recover.force_rerun_actions),
        reuse=_named(spec, LABEL_REUSE),
        rerun=_named(spec, LABEL_RERUN),
        overwrites_cache=spec.overwrite_cache or spec.cache_config.overwrite_cache,
        variables={each.key: each.value for each in spec.envs.values},
        earlier=spec.relation.related_to.name if recovers else "",
        reuses_unchanged=spec.annotations.values.get(LABEL_REUSE_UNCHANGED) == "true",
        caps=spec.annotations.values.get(ANNOTATION_CAPS, ""),
        observes=spec.annotations.values.get(LABEL_OBSERVE) == "true",
    )


def take_labels(run_spec: Any, run: RunId) -> Any | None:
    """Remove the labels, so that reruns do not inherit them. The tasks that they name become annotations, in place of
    inherited ones. If a label names a run, returns a copy of `run_spec` that recovers it. Raises InvalidRequest."""
    labels, annotations, relation = run_spec.labels.values, run_spec.annotations.values, run_spec.relation
    recovers = relation.relation_type == RelationType.RELATION_TYPE_RECOVER
    if LABEL_OBSERVE in annotations:
        del annotations[LABEL_OBSERVE]
    if LABEL_OBSERVE in labels:
        if (value := labels.pop(LABEL_OBSERVE)) not in ("true", "false"):
            raise InvalidRequest(f"the label {LABEL_OBSERVE} is {value[:100]!r}; set it to true or false")
        annotations[LABEL_OBSERVE] = value
    for label in (LABEL_REUSE, LABEL_RERUN, LABEL_REUSE_UNCHANGED):
        if label in annotations:
            del annotations[label]
        if label in labels:
            annotations[label] = labels.pop(label)
            if not recovers and LABEL_RECOVER_FROM not in labels:
                raise InvalidRequest(f"the label {label} needs a run to recover; add {LABEL_RECOVER_FROM}=RUN")
            if label == LABEL_REUSE_UNCHANGED and annotations[label] not in ("true", "false"):
                raise InvalidRequest(f"the label {label} is {annotations[label][:100]!r}; set it to true or false")
            if not _named(run_spec, label):
                raise InvalidRequest(f"the label {label} is empty; give the names of tasks, separated by commas")
    if both := sorted(_named(run_spec, LABEL_REUSE) & _named(run_spec, LABEL_RERUN)):
        raise InvalidRequest(f"the task {both[0][:100]!r} cannot be both reused and run again; name it only once")
    if LABEL_RECOVER_FROM not in labels:
        return None
    if not (name := labels.pop(LABEL_RECOVER_FROM).strip()) or "/" in name:
        raise InvalidRequest(
            f"the label {LABEL_RECOVER_FROM} must be the name of a run in {run.project}/{run.domain}, not "
            f"{name[:100]!r}; {advice.LIST_RUNS(run)}"
        )
    if recovers and relation.related_to.name != name:
        raise InvalidRequest(
            f"a run cannot recover both {relation.related_to.name!r} and {name[:100]!r}; remove {LABEL_RECOVER_FROM}"
        )
    copy = RunSpec.FromString(run_spec.SerializeToString())
    copy.relation.relation_type = RelationType.RELATION_TYPE_RECOVER
    related = copy.relation.related_to
    related.org, related.project, related.domain, related.name = run.org, run.project, run.domain, name
    return copy


def names_of(record: ActionRecord) -> set[str]:
    """What a label may call it."""
    return _spellings(record.name, record.task.name if record.task else "")


def check_names(c: Connection, plan: Plan, runs: list[RunId]) -> None:
    """Raises InvalidRequest for a name that is in none of these runs, nor in those whose results they reuse."""
    unknown, shown = set(plan.reuse | plan.rerun), set()
    pending, seen = list(runs), set(runs)
    while unknown and pending:
        key = msgspec.structs.astuple(run := pending.pop())
        for name, task in c.query(_NAMES, key):
            unknown -= _spellings(name, task or "")
            shown.add(name)
        origins = {msgspec.structs.replace(run, run=row[0].partition("/")[0]) for row in c.query(_ORIGINS, key)}
        pending += origins - seen
        seen |= origins
    if unknown:
        raise InvalidRequest(
            f"run {runs[0].run!r} has no task or trace {min(unknown)[:100]!r} to reuse or run again; choose from: "
            + ", ".join(sorted(shown)[:_LISTED])
        )


def _spellings(name: str, task: str) -> set[str]:
    return {name, task, task.rpartition(".")[2]} - {""}


def _named(run_spec: Any, label: str) -> frozenset[str]:
    return named_in(run_spec.annotations.values.get(label, ""))


def named_in(label: str) -> frozenset[str]:
    return frozenset(filter(None, map(str.strip, label.split(","))))
