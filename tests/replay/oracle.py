"""Decides whether a disturbed run of a generated program has kept the guarantee. It reads only what was observed."""

import dataclasses
import json
import re
from collections import Counter, defaultdict

from .driver import reply


@dataclasses.dataclass
class Observed:
    ledger: list
    result: str | None
    error: dict | None
    reports: dict
    """The events about differences, for each parent's label."""
    finished: frozenset = frozenset()
    """The actions that had ended before the disturbance."""

    def by_label(self, wanted):
        found = defaultdict(list)
        for event, label, detail in self.ledger:
            if event == wanted:
                found[label].append(detail)
        return found

    def before_relaunch(self):
        launched = set()
        for index, (event, label, _) in enumerate(self.ledger):
            if event == "stopped" or (event == "launch" and label in launched):
                return dataclasses.replace(self, ledger=self.ledger[:index])
            if event == "launch":
                launched.add(label)
        return self


def violations(program, plain, disturbed):
    """Sentences; none if all is well."""
    return list(_uninterrupted(plain)) or list(_disturbed(program, plain, disturbed))


def _uninterrupted(plain):
    if plain.error:
        yield f"the uninterrupted run failed: {plain.error}"
    if any(plain.reports.values()):
        yield f"the uninterrupted run has a report: {plain.reports}"
    yield from (f"{label} was relaunched undisturbed" for label, each in plain.by_label("launch").items() if each[1:])


def _disturbed(program, plain, run):
    for label, answers in run.by_label("answered").items():
        yield from (
            f"{label} asked {prompt!r} and got {answer!r}" for prompt, answer in answers if answer != reply(prompt)
        )
    mismatch = bool(run.error) and run.error["code"] == "ReplayMismatch" and program.disturbance != "retry"
    if run.error and not mismatch:
        yield f"the run failed: {run.error}"
    elif mismatch or None in _asked_again(program, run):
        if not _may_differ(program, run):
            yield f"a difference is reported, but the code did the same: {run.error or run.reports}"
        elif not mismatch and not run.reports["main"]:
            yield f"the root does not show the difference: {run.reports}"
        elif not mismatch and program.disturbance != "retry":
            yield f"a relaunched task went on after a difference: {run.reports}"
        elif mismatch:
            yield from _executions(program, plain, run, complete=False)
    else:
        if len(run.by_label("launch")[program.victim]) < 2:
            yield f"{program.victim} was not relaunched"
        yield from _values(program, plain, run)
        yield from _executions(program, plain, run, complete=True)


def _asked_again(program, run):
    """A retry runs a failed trace again, so later questions need new answers. Their labels; None for other reports."""
    pattern = r"condition '(\w+)' is asked again, because trace trace_error_(s\d+)\w* ran before it"
    repeated = {label for label, starts in run.by_label("start").items() if len(starts) > 1}
    found = [re.search(pattern, report) for reports in run.reports.values() for report in reports]
    return {each[1] if each and program.disturbance == "retry" and each[2] in repeated else None for each in found}


def _may_differ(program, run):
    """Two launches drew other noise, or a timeout that a retry started afresh had another outcome."""
    seen = run.by_label("saw")
    varied = [*run.by_label("noise").values()]
    if program.disturbance == "retry":
        varied += [seen[label] for label in program.timeouts]
    return any(len(set(each)) > 1 for each in varied)


def _values(program, plain, run):
    seen, expected = run.by_label("saw"), plain.by_label("saw")
    for label in sorted({*seen, *expected}):
        if len(set(seen[label])) > 1:
            yield f"the launches saw different values of {label}, silently: {seen[label]}"
        elif not seen[label] or (label not in program.free and seen[label][:1] != expected[label]):
            yield f"{label} is {seen[label][:1]} instead of {expected[label]}"
    result = json.loads(run.result)
    if result != {label: seen[label][0] for label in json.loads(plain.result) if seen[label]}:
        yield f"the result is not what the task saw: {result}"


def _executions(program, plain, run, *, complete):
    started, expected, again = run.by_label("start"), plain.by_label("start"), _may_run_again(program, run)
    for label in sorted({*started, *expected}):
        least, most = (0, 1) if label in program.cancelled else (len(expected[label]),) * 2
        if label in _asked_again(program, run):
            least = most = 2
        if not least * complete <= len(started[label]) <= most + again[label]:
            yield f"{label} ran {len(started[label])} times instead of {most}, as {started[label]}"
        elif label not in program.traces and len(set(started[label])) > most:
            yield f"{label} ran as several actions: {started[label]}"


def _cancelled_by_group(program):
    """The calls that a `TaskGroup` cancels if they are running when the disturbed branch fails."""
    failing = program.point and program.point.label
    pairs = (pair for first, second in program.groups for pair in ((first, second), (second, first)))
    return {label for own, other in pairs if failing in own for label in other}


def _may_run_again(program, run):
    """Work in progress in a process that ended, and what a retry repeats: failed traces and aborted children."""
    before, again = run.before_relaunch(), Counter()
    seen = before.by_label("saw")
    repeated = program.failing_traces | program.cancelled | (_cancelled_by_group(program) - seen.keys())
    for label, actions in before.by_label("start").items():
        if program.disturbance == "retry" and label in repeated:
            again[label] = 1
        elif label in seen or label in before.by_label("asking") or program.disturbance == "suspension":
            continue
        elif program.disturbance == "stop" or label in program.traces:
            again[label] = sum(action not in run.finished for action in actions)
    return again
