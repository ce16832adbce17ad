"""How apps are called: host labels and public URLs. (How they find each other: `execution/discovery.py`.)

The rules of the first kind of label and of the URL are those of Flyte's own server, byte for byte, so that
addresses stay when a deployment moves between the two. That label is ambiguous (`a-b` + `c` and `a` + `b-c`) and not
always a legal one, so whoever hands labels out keeps a registry (`addresses.py`) and falls back to the second kind,
unless service discovery would then miss the app.
"""

from __future__ import annotations

import base64
import hashlib
import re
import unicodedata
from collections.abc import Iterator

import msgspec

from wingbeat.apps.backend import AppId
from wingbeat.execution import go_lower

MAX_LABEL = 63
"""Of a DNS label (RFC 1035)."""
_CUT = 54
"""With a dash and eight hex digits: 63."""
MAX_UNIQUE_LABEL = 52
"""Leaves room for a tag of ten characters and a dash before it. Flyte's kind of label may leave less."""
MIN_HASH, MAX_HASH = 10, 30

_LABEL = re.compile(r"[a-z]([-a-z0-9]*[a-z0-9])?")


class InternalName(msgspec.Struct, frozen=True):
    """The DNS label that service discovery looks up for an app on a cluster. A new app gets only a label to which it
    leads."""

    name: str
    alias: bool
    """The back end creates this name beside the app's Service. Otherwise it must be that Service's own."""

    def leads_to(self, label: str) -> bool:
        return self.alias or label == self.name


def service_name(project: str, domain: str, name: str) -> str:
    """What Flyte calls the service of an app: `<name>-<project>-<domain>` in lower case, cut and hashed above 63 bytes.

    The cut may split a character; its bytes are then surrogate escapes (PEP 383).
    """
    whole = go_lower(f"{name}-{project}-{domain}").encode("utf-8", "surrogateescape")
    if len(whole) > MAX_LABEL:
        # Another order than above, and the original case.
        digest = hashlib.sha256(f"{project}/{domain}/{name}".encode("utf-8", "surrogateescape"))
        whole = whole[:_CUT] + b"-" + digest.hexdigest()[:8].encode()
    return whole.decode("utf-8", "surrogateescape")


def is_label(text: str) -> bool:
    """Whether `text` is a DNS-1035 label in lower case, and none that is reserved for internationalized names."""
    return bool(len(text) <= MAX_LABEL and _LABEL.fullmatch(text) and text[2:4] != "--")


def unique_label(app: AppId, digits: int = MIN_HASH) -> str:
    """A legal label that no other identity has: readable parts, and `digits` * 5 bits of a hash over all of it."""
    text = "".join(f"{len(part.encode())}:{part}" for part in (app.org, app.project, app.domain, app.name))
    digest = base64.b32encode(hashlib.sha256(text.encode()).digest()).decode().lower()[:digits]
    room = MAX_UNIQUE_LABEL - digits - 2
    project = _slug(app.project)[: room // 3].strip("-")
    name = _slug(app.name)[: room - len(project)].strip("-")
    return "-".join(filter(None, (name or "app", project, digest)))


def _slug(text: str) -> str:
    plain = unicodedata.normalize("NFKD", text).encode("ascii", "ignore").decode().lower()
    slug = re.sub(r"[^a-z0-9]+", "-", plain).strip("-")
    return f"a{slug}" if slug[:1].isdigit() else slug


def labels(app: AppId) -> Iterator[str]:
    """The labels that an app may get, the most wanted first."""
    first = service_name(app.project, app.domain, app.name)
    if is_label(first):
        yield first
    for digits in range(MIN_HASH, MAX_HASH + 1, 5):
        yield unique_label(app, digits)


def tag_label(tag: str, label: str) -> str:
    """The label of an app's tag, in its public host name and in the cluster. Knative forms it the same way."""
    return f"{tag}-{label}"


def public_url(label: str, base_domain: str, *, scheme: str = "", port: int = 0) -> str:
    """Where the label is reached: `https` unless told otherwise, any port but 0 written out. Empty without a domain."""
    if not base_domain:
        return ""
    return f"{scheme or 'https'}://{go_lower(f'{label}.{base_domain}')}" + (f":{port}" if port else "")


def path_of(app: AppId) -> str:
    """The path at which an app is reached under any name of this computer, without its last slash."""
    return f"/_app/{app.project}/{app.domain}/{app.name}"
