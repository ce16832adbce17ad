"""Parses, fills in and merges sbatch options. Pure."""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping

from wingbeat.common.text import refuse_lookalikes
from wingbeat.slurm import syntax

Options = dict[str, str | None]
"""By long name. None is a flag, and an empty value omits the option."""

PLACEHOLDERS = ("cpus", "memory", "memory_per_cpu", "gpus")
OWNED = ("job-name", "output", "error", "chdir")
"""Set by the server. A batch script's own are not passed to sbatch."""
_CHDIR = ("ch", "chd", "chdi", "workdir")
"""Its abbreviations, and its name in older versions of Slurm."""
_UNSUPPORTED = ("array", "clusters", "wrap", "uid", "gid", "input", "parsable", "quiet", "test-only", "wait")
_SHORT = {
    "A": "account",
    "a": "array",
    "B": "extra-node-info",
    "b": "begin",
    "C": "constraint",
    "c": "cpus-per-task",
    "D": "chdir",
    "d": "dependency",
    "e": "error",
    "F": "nodefile",
    "G": "gpus",
    "H": "hold",
    "i": "input",
    "J": "job-name",
    "k": "no-kill",
    "L": "licenses",
    "M": "clusters",
    "m": "distribution",
    "N": "nodes",
    "n": "ntasks",
    "O": "overcommit",
    "o": "output",
    "p": "partition",
    "Q": "quiet",
    "q": "qos",
    "S": "core-spec",
    "s": "oversubscribe",
    "t": "time",
    "v": "verbose",
    "W": "wait",
    "w": "nodelist",
    "x": "exclude",
}
_FREE_TEXT = ("comment", "extra")
_NEED_VALUE = {*_SHORT.values(), *_FREE_TEXT, "mail-user", "wckey", "export", "reservation"} - {
    *("hold", "no-kill", "overcommit", "oversubscribe", "verbose")
}
"""Without one, sbatch would take the next option as their value."""
_EXCLUSIVE = ({"mem", "mem-per-cpu", "mem-per-gpu"}, {"cpus-per-task", "cpus-per-gpu"}, {"requeue", "no-requeue"})
_PLACEHOLDER = re.compile(r"\{(\w*)\}")
_TIME = re.compile(r"(?:([0-9]{1,5})-)?([0-9]{1,8})(?::([0-9]{1,4}))?(?::([0-9]{1,4}))?")


def _ignore(message: str) -> None:
    pass


def _refuse(message: str) -> None:
    raise ValueError(message)


def parse(text: str, *, dropped: Iterable[str] = (), warn: syntax.Report = _ignore) -> Options:
    """Options as on a command line or in `#SBATCH` lines, without those that are `dropped`. `warn` gets a message for
    each that has no effect. Raises ValueError."""
    options: Options = {}
    for name, value in _pairs(syntax.split(text, warn, _refuse), ", and put commands in slurm_setup"):
        rivals = next((group for group in _EXCLUSIVE if name in group and "{" not in (value or "")), ())
        for other, old in options.items():
            if old != "" and (old != value if other == name else other in rivals and value != ""):
                warn(f"ignoring {render({other: old})}, because {render({name: value})} replaces it")
        options[name] = value
    return checked({name: value for name, value in options.items() if name not in dropped})


def parse_script(script: str, warn: syntax.Report = _ignore) -> Options:
    """A batch script's options, without the `OWNED` ones. `warn` gets what sbatch would skip. Raises ValueError."""
    lines = _directives(script, warn)
    return merge(*(checked({name: value for name, value in line if name not in OWNED}) for line in lines))


def owned_value(script: str, option: str) -> str:
    """A batch script's last value for one of `OWNED`; empty if it has none. Raises ValueError."""
    values = [value for line in _directives(script, _ignore) for name, value in line if name == option]
    if None in values:
        raise ValueError(f"--{option} needs a value; write --{option}=VALUE")
    return (values[-1] or "") if values else ""


def _directives(script: str, warn: syntax.Report) -> Iterator[list[tuple[str, str | None]]]:
    for line in syntax.header(script, warn):
        yield [("chdir" if name in _CHDIR else name, value) for name, value in _pairs(syntax.split(line, warn, warn))]


def _pairs(given: Iterable[str | None], advice: str = "") -> list[tuple[str, str | None]]:
    pairs: list[tuple[str, str | None]] = []
    name = ""
    for word in given:
        if word is None:
            name = ""
        elif name and not word.startswith("-"):
            pairs[-1], name = (name, word), ""
        elif match := re.fullmatch(r"--([a-z][-a-z0-9_]*)(?:=(.*))?|-([A-Za-z])(.+)?", word, re.DOTALL):
            if not (name := match[1] or _SHORT.get(match[3], "")):
                raise ValueError(f"sbatch has no option -{match[3]}")
            pairs.append((name, value := match[2] if match[1] else match[4]))
            name = name if value is None else ""
        elif word == "hetjob":
            raise ValueError("heterogeneous jobs (hetjob) are not supported; use a task for each component")
        else:
            refuse_lookalikes(word, repr(word[:100]))
            raise ValueError(f"{word[:100]!r} is not an sbatch option; write it as --NAME=VALUE{advice}")
    return pairs


def checked(options: Options) -> Options:
    """Raises ValueError for options that would break the tracking of the job, or that sbatch would misread."""
    for name, value in options.items():
        if not re.fullmatch(r"[a-z][-a-z0-9_]*", name) or "\0" in (value or ""):
            raise ValueError(f"{name[:100]!r} is not a valid sbatch option")
        # sbatch accepts abbreviations.
        if full := next((each for each in (*OWNED, *_UNSUPPORTED) if each.startswith(name)), ""):
            advice = "call the task many times, and they are submitted as an array" if full == "array" else "remove it"
            raise ValueError(f"--{full} cannot be set, because Wingbeat submits and tracks the job; {advice}")
        if value is None and name in _NEED_VALUE:
            raise ValueError(f"--{name} needs a value; write --{name}=VALUE")
        if value and name not in _FREE_TEXT and not value.startswith("/"):
            refuse_lookalikes(value, f"the value {value[:100]!r} of --{name}")
    if time := options.get("time"):
        parse_minutes(time)
    return options


def check_placeholders(options: Options) -> None:
    """Raises ValueError."""
    for name, value in options.items():
        if unknown := [each for each in _PLACEHOLDER.findall(value or "") if each not in PLACEHOLDERS]:
            known = ", ".join(f"{{{each}}}" for each in PLACEHOLDERS)
            raise ValueError(f"--{name} has the unknown placeholder {{{unknown[0]}}}; use {known}")


def fill(options: Options, amounts: Mapping[str, int]) -> Options:
    """Replace the placeholders. An option is left out if the task does not request what it names."""
    return {
        name: value and _PLACEHOLDER.sub(lambda match: str(amounts[match[1]]), value)
        for name, value in options.items()
        if all(amounts.get(each) for each in _PLACEHOLDER.findall(value or ""))
    }


def merge(*layers: Options) -> Options:
    """A later option replaces the same one, and those that Slurm refuses beside it. `--gres` merges by resource."""
    merged: Options = {}
    for layer in layers:
        for name, value in layer.items():
            earlier = merged.pop(name, None)
            if value != "":
                for other in (other for group in _EXCLUSIVE if name in group for other in group):
                    merged.pop(other, None)
            if name == "gres" and value and earlier:
                value = ",".join({each.partition(":")[0]: each for each in f"{earlier},{value}".split(",")}.values())
            merged[name] = value
    return merged


def words(options: Options) -> tuple[str, ...]:
    return tuple(
        f"--{name}" if value is None else f"--{name}={value}" for name, value in options.items() if value != ""
    )


def render(options: Options) -> str:
    """One line that parses to `options`."""

    def quoted(value: str) -> str:
        return shlex.quote(value) if re.search(r"""[\s#;'"\\]""", value) else value

    return " ".join(f"--{name}" if value is None else f"--{name}={quoted(value)}" for name, value in options.items())


def parse_minutes(text: str) -> int:
    """A Slurm time limit, rounded up; 0 if it is unlimited. Raises ValueError."""
    if text.lower() in ("infinite", "unlimited", "-1"):
        return 0
    if (match := _TIME.fullmatch(text)) is None:
        raise ValueError(f"--time={text[:50]} is not a Slurm time limit, such as 30 (minutes), 4:00:00 or 2-00:00:00")
    days, first, second, third = (int(part or 0) for part in match.groups())
    if match[1] is None and match[4] is None:
        return first + math.ceil(second / 60)
    return (days * 24 + first) * 60 + second + math.ceil(third / 60)


def format_minutes(minutes: int) -> str:
    days, hours = divmod(minutes // 60, 24)
    return f"{f'{days}-' if days else ''}{hours:02}:{minutes % 60:02}:00"
