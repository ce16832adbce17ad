"""Applies the rules to a request."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import islice
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.task_definition_pb2 import TaskSpec
from google.protobuf.message import Message

from wingbeat.execution.fields.baseline import BASELINE
from wingbeat.execution.fields.notes import NewField, new_fields
from wingbeat.execution.fields.rules import Mode, Rule, rules_for

MAX_WARNINGS = 20
"""For one message, so that they do not displace a run's other events."""
_MAX_TEXT = 80
_UNKNOWN = "this version of Wingbeat does not know it; upgrade the server"


class Finding(msgspec.Struct, frozen=True):
    """Something that a request asks for and would not get."""

    what: str
    why: str
    refused: bool = False

    @property
    def warning(self) -> str:
        return f"{self.what} is ignored: {self.why}"

    @property
    def refusal(self) -> str:
        return f"{self.what} is not supported: {self.why}"


def review(message: Message, mode: Mode) -> tuple[Finding, ...]:
    """The findings in `message` and the messages in it, without duplicates, refusals first."""
    return _limited(_walk(message, mode))


def _limited(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    found = dict.fromkeys(findings)
    refusals = [finding for finding in found if finding.refused]
    return (*refusals, *islice((finding for finding in found if not finding.refused), MAX_WARNINGS))


def review_template(template: bytes, mode: Mode) -> tuple[Finding, ...]:
    """The same for a serialized TaskTemplate."""
    return _limited(_of_task(TaskTemplate, template, mode))


def newer_text(message: Message, name: str) -> str:
    """A string field that has a rule but is outside the baseline, whichever flyteidl2 and codec parsed `message`."""
    for new in new_fields(message):
        if any(rule.field.endswith(f".{name}") for rule in rules_for(new.message, new.field)):
            return new.value.decode(errors="replace") if isinstance(new.value, bytes) else str(new.value)
    return ""


@lru_cache(maxsize=256)
def _of_task(kind: type[TaskSpec | TaskTemplate], data: bytes, mode: Mode) -> tuple[Finding, ...]:
    """Cached, because a fan-out sends the same task thousands of times."""
    task = kind.FromString(data)
    name = (task.task_template if isinstance(task, TaskSpec) else task).id.name[:_MAX_TEXT]
    found = dict.fromkeys(_fields(task, mode))
    return tuple(msgspec.structs.replace(finding, what=f"task {name}: {finding.what}") for finding in found)


def _walk(message: Message, mode: Mode) -> Iterator[Finding]:
    if isinstance(message, TaskSpec):
        return iter(_of_task(TaskSpec, message.SerializeToString(deterministic=True), mode))
    return _fields(message, mode)


def _fields(message: Message, mode: Mode) -> Iterator[Finding]:
    name = message.DESCRIPTOR.full_name
    known = BASELINE[name]
    for field, value in message.ListFields():
        if field.number not in known:
            continue
        values = field.enum_type
        if rules := rules_for(name, field.number):
            named = values.values_by_number.get(value) if values is not None else None
            yield from _judge(rules, mode, value, named.name if named else value)
        elif values is not None and values.full_name in BASELINE and value not in BASELINE[values.full_name]:
            yield Finding(f"value {value} of {_short(name)}.{field.name}", _UNKNOWN)
        if field.message_type is not None and field.message_type.full_name in BASELINE:
            for inner in (value,) if isinstance(value, Message) else value:
                yield from _walk(inner, mode)
    for new in new_fields(message):
        if rules := rules_for(new.message, new.field):
            yield from _judge(rules, mode, new.value, new.value)
        else:
            yield Finding(_label(new), _UNKNOWN)


def _judge(rules: list[Rule], mode: Mode, value: Any, shown: Any) -> Iterator[Finding]:
    for rule in rules:
        if rule.what and mode & rule.modes and not (rule.unless and mode & rule.unless) and _matters(rule, value):
            what = rule.what.format(repr(shown)[:_MAX_TEXT]) if "{}" in rule.what else rule.what
            yield Finding(what, rule.why, rule.refuse)


def _matters(rule: Rule, value: Any) -> bool:
    if isinstance(value, Message) and not value.ByteSize():
        return False
    try:
        return rule.when(value)
    except TypeError:  # A value of another type than the field has.
        return True


def _label(new: NewField) -> str:
    """Without the value, which may be confidential."""
    return f"field {str(new.field)[:_MAX_TEXT]} of {_short(new.message)}"


def _short(name: str) -> str:
    return name.removeprefix("flyteidl2.")[:_MAX_TEXT]
