"""The types of settings, with their parsing and validation."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BeforeValidator, Field
from pydantic_settings import NoDecode

from wingbeat.settings import quantities


def split(value: Any) -> Any:
    return tuple(part.strip() for part in value.split(",") if part.strip()) if isinstance(value, str) else value


def checked(parse: Callable[[Any], object]) -> AfterValidator:
    """Accept a value as it is unless `parse` raises ValueError."""
    return AfterValidator(lambda value: (parse(value), value)[1])


def matching(pattern: str, advice: str) -> AfterValidator:
    def check(value: str) -> None:
        if not re.fullmatch(pattern, value):
            raise ValueError(advice)

    return checked(check)


def check_report_hosts(hosts: tuple[str, ...]) -> None:
    """They become part of a content security policy."""
    for host in hosts:
        if not re.fullmatch(r"(\*\.)?[-a-zA-Z0-9]+(\.[-a-zA-Z0-9]+)*(:[0-9]{1,5})?", host):
            raise ValueError("expected host names such as `cdn.plot.ly` or `*.example.com`, without scheme and path")


Size = Annotated[int, BeforeValidator(quantities.parse_size), Field(ge=0)]
Seconds = Annotated[float, BeforeValidator(quantities.parse_seconds), Field(ge=0)]
Age = Annotated[float, BeforeValidator(quantities.parse_age)]
Retention = Annotated[float, BeforeValidator(quantities.parse_retention)]
Names = Annotated[tuple[str, ...], NoDecode, BeforeValidator(split)]
Links = Annotated[tuple[str, ...], NoDecode, BeforeValidator(quantities.split_links)]
Hosts = Annotated[Names, AfterValidator(lambda names: tuple(" ".join(names).replace(",", " ").split()))]
Items = Annotated[Names, AfterValidator(lambda items: split(",".join(items)))]
"""An item of its YAML list may be a comma-separated list too."""
Pair = Annotated[str, matching(r"[^=]+=[^=]+", "expected comma-separated pairs such as `spark=my-spark`")]
Pairs = Annotated[tuple[Pair, ...], NoDecode, BeforeValidator(split)]
Port = Annotated[int, Field(ge=0, le=65535)]
Resolved = Annotated[Path, AfterValidator(lambda path: path.expanduser().resolve())]
Level = Annotated[
    Literal["debug", "info", "warning", "error", "critical"],
    BeforeValidator(lambda level: "warning" if str(level).lower() == "warn" else level),
]
REGISTRY = r"^((https?://)?[-a-z0-9]+((\.[-a-z0-9]+)+(:[0-9]+)?|:[0-9]+)(/[a-z0-9]+([-._]+[a-z0-9]+)*)*/?)?$"
_LABEL = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
Label = Annotated[str, matching(_LABEL, "use at most 63 lowercase letters, digits and `-`")]
Domain = Annotated[
    str,
    AfterValidator(lambda domain: domain.strip(".").lower()),
    matching(
        rf"|({_LABEL}\.)*{_LABEL}",
        "expected a host name such as `localhost` or `apps.example.com`, without scheme and port",
    ),
]
Project = Annotated[
    str,
    matching(
        r"[A-Za-z0-9][-_.A-Za-z0-9]{0,62}",
        "use at most 63 letters, digits, `-`, `_` and `.`, starting with a letter or digit",
    ),
]
Repository = Annotated[
    str,
    AfterValidator(lambda address: address.rstrip("/")),
    matching(REGISTRY, "expected a host and a lowercase path without a tag, such as registry.example.com/wingbeat"),
]
Url = Annotated[
    str,
    matching(r"|https?://[^\s/?#]+(/[^\s?#]*)?", "expected a URL such as https://wingbeat.example.com"),
    AfterValidator(lambda url: url.rstrip("/")),
]
