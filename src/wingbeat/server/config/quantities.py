"""Sizes, durations, queues, addresses and links as people write them: `8GiB`, `512M`, `90s`, `7d`, `gpu=2`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

_SIZES = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "t": 10**12, "ki": 2**10, "mi": 2**20, "gi": 2**30, "ti": 2**40}
_SECONDS = {"ms": 0.001, "": 1.0, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86400.0, "w": 604800.0}
_SECONDS |= {word + s: _SECONDS[word[0]] for word in ("second", "minute", "hour", "day", "week") for s in ("", "s")}
_QUANTITY = re.compile(r"\s*([0-9]+(?:_[0-9]+)*|[0-9]*\.[0-9]+(?:[eE][-+][0-9]{1,2})?)\s*([A-Za-z]*)\s*")
_DURATION_PART = re.compile(r"[0-9.]{1,20}(?:ms|s|m|h|d)")
_QUEUE = re.compile(r"([^=]+)=([0-9]+)(?::(-?[0-9]+))?")
_NEXT_LINK = re.compile(r",(?=[^,=/]+=(?:https?://|mailto:))")
"""Other commas are part of a URL."""
_IN_LINK = re.compile(r"\{\{\s*(.*?)\s*\}\}")
LINK_VARIABLES = (
    ".runName .actionName .executionName .executionProject .executionDomain .executionOrg .nodeID .generatedName "
    ".taskRetryAttempt .taskID .taskVersion .taskProject .taskDomain .taskOrg .podName .podUID .namespace "
    ".containerName .containerID .podRFC3339StartTime .podRFC3339FinishTime .podUnixStartTime .podUnixFinishTime "
    ".logName"
)
"""What links to logs may name; also `.taskConfig.` with the name of an entry."""


def parse_size(value: Any) -> Any:
    """Bytes. Anything but text and booleans is given back as it is, for the type check to judge."""
    if not isinstance(value, str | bool):
        return value
    found = _QUANTITY.fullmatch(str(value))
    unit = found[2].lower().removesuffix("b") if found else ""
    if not found or unit not in _SIZES:
        raise ValueError(f"{value!r} is not a size: use bytes, or a number with a unit, such as 512MiB or 8GiB")
    size = float(found[1]) * _SIZES[unit]
    if 0 < size < 1:
        raise ValueError(f"{value!r} is less than one byte; add a unit, as in {found[1]}GiB")
    return int(size)


def parse_seconds(value: Any) -> Any:
    """Seconds. Anything but text and booleans is given back as it is, for the type check to judge."""
    if not isinstance(value, str | bool):
        return value
    parts = _DURATION_PART.findall(str(value))
    if len(parts) > 1 and "".join(parts) == value:  # as Go writes them: 1h30m0s
        return sum(map(parse_seconds, parts))
    found = _QUANTITY.fullmatch(str(value))
    if not found or found[2].lower() not in _SECONDS:
        raise ValueError(f"{value!r} is not a duration: use seconds, or a number with a unit, such as 90s, 10m or 7d")
    if found[2] == "M":
        raise ValueError(f"{value!r} could mean minutes or months: write {found[1]}min, or days such as 180d")
    return float(found[1]) * _SECONDS[found[2].lower()]


def parse_queues(queues: Iterable[str]) -> dict[str, tuple[int, int]]:
    """Limit and priority of each queue, from parts such as `gpu=2` and `urgent=0:10`."""
    found = {}
    for queue in queues:
        parts = _QUEUE.fullmatch(queue)
        if parts is None:
            raise ValueError("expected comma-separated names with limits, such as `gpu=2,urgent=0:10`")
        found[parts[1]] = int(parts[2]), int(parts[3] or 0)
    return found


def parse_addresses(addresses: Iterable[str]) -> tuple[str, ...]:
    """URLs of servers."""
    found = tuple(addresses)
    if wrong := [address for address in found if not re.fullmatch(r"https?://[^\s/?#]+/?", address)]:
        raise ValueError(f"{wrong[0]!r} is not a URL such as http://127.0.0.1:8000")
    return found


def split_links(value: Any) -> Any:
    """The parts of a list of links. Anything but text is given back as it is, for the type check to judge."""
    return tuple(part.strip() for part in _NEXT_LINK.split(value) if part.strip()) if isinstance(value, str) else value


def parse_links(links: Iterable[str]) -> dict[str, str]:
    """URLs by name, from parts such as `Loki=https://loki.example/{{ .podName }}`."""
    known = LINK_VARIABLES.lower().split()
    found = {}
    for link in links:
        title, _, url = link.partition("=")
        if not title or not re.fullmatch(r"https?://\S+", _IN_LINK.sub("_", url)):
            raise ValueError(f"{link!r} is not a link such as `Loki=https://loki.example/{{{{ .podName }}}}`")
        for name in _IN_LINK.findall(url):
            if name.lower() not in known and not name.lower().startswith(".taskconfig."):
                raise ValueError(f"unknown link variable {name!r}; available: {LINK_VARIABLES} .taskConfig.KEY")
        found[title] = url
    return found


def parse_deliveries(deliveries: Iterable[str]) -> dict[str, str]:
    """URLs of webhooks and `mailto:` addresses by name, from parts such as `oncall=mailto:oncall@example.com`."""
    found = {}
    for delivery in deliveries:
        name, _, place = delivery.partition("=")
        if not name or not re.fullmatch(r"https?://\S+|mailto:[^\s@]+@[^\s@]+", place):
            raise ValueError(
                "expected comma-separated names with webhook URLs or email addresses, such as "
                "`slack=https://hooks.example.com/x` and `oncall=mailto:oncall@example.com`"
            )
        found[name] = place
    return found


def parse_mail_server(url: str) -> str:
    if url and not re.fullmatch(r"smtps?://([^\s:@/]+:[^\s@/]+@)?[^\s:@/]+(:\d+)?", url):
        raise ValueError(
            "expected a URL such as smtp://USER:PASSWORD@mail.example.com:587; use `smtps` for implicit TLS"
        )
    return url


def describe_duration(seconds: float) -> str:
    """In the largest unit that divides it: `30 days`, `90 seconds`."""
    units = ((86400, "day"), (3600, "hour"), (60, "minute"))
    size, unit = next((each for each in units if seconds and seconds % each[0] == 0), (1, "second"))
    return f"{seconds / size:.15g} {unit}{'' if seconds == size else 's'}"


def format_size(size: float) -> str:
    """A size in bytes for people, with three digits or fewer."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 1000 or unit == "GiB":
            return f"{size:.0f} {unit}" if size >= 100 or unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    raise AssertionError
