"""How apps and tasks find apps: a pattern in an environment variable, as Flyte's own server gives it to apps.

Here tasks get it too, and it leads to a path of the internal listener, which needs no name resolution.
"""

from __future__ import annotations

import hashlib
import hmac
import re

PATTERN_VARIABLE = "INTERNAL_APP_ENDPOINT_PATTERN"
"""Read by the SDK, which puts the name of an app of the same project and domain in the place of `{app_fqdn}`."""
SUFFIX_TEMPLATE = "{{ project }}-{{ domain }}"

_LOWER = {0x130: "i", 0x3A3: "σ"}
"""Where Go's lower-casing, code point by code point, differs from Python's."""


def go_lower(text: str) -> str:
    """`text` in lower case as Go's `strings.ToLower` has it: bytes that are no text (surrogate escapes) are lost."""
    return text.lower() if text.isascii() else "".join(_lower(c) for c in text)


def _lower(c: str) -> str:
    if "\udc80" <= c <= "\udcff":
        return "\ufffd"
    lower = _LOWER.get(ord(c)) or c.lower()
    return lower if len(lower) == 1 else c


def name_suffix(template: str, project: str, domain: str) -> str:
    """`template` with the caller's project and domain, in lower case. Only the two exact tokens are replaced."""
    values = {"{{ project }}": go_lower(project), "{{ domain }}": go_lower(domain)}
    return re.sub(r"\{\{ (?:project|domain) \}\}", lambda token: values[token.group()], template)


def host_pattern(project: str, domain: str, *, namespace: str, template: str = SUFFIX_TEMPLATE) -> str:
    """The pattern where names are resolved by a cluster. It knows nothing of labels that were cut."""
    return f"http://{{app_fqdn}}-{name_suffix(template, project, domain)}.{namespace}.svc.cluster.local"


def alias_prefix(project: str, domain: str) -> str:
    """Empty if `host_pattern` yields a DNS label for every app name, which has up to 30 characters. Otherwise apps get
    a second name in the cluster: this prefix and their own."""
    if re.fullmatch(r"[-a-z0-9]{0,31}[a-z0-9]", go_lower(f"{project}-{domain}")):
        return ""
    return f"app-{hashlib.sha256(f'{project}/{domain}'.encode()).hexdigest()[:16]}-"


def gateway_prefix(project: str, domain: str, key: bytes) -> str:
    """With a namespace per project, this prefix and an app's name lead to it through the gateway. Other projects
    cannot guess it."""
    return f"app-{hmac.digest(key, f'apps of {project}/{domain}'.encode(), 'sha256').hex()[:24]}-"


def is_alias(name: str) -> bool:
    """Whether a name in the cluster has the form of those that begin with `alias_prefix` or `gateway_prefix`."""
    return bool(re.match(r"app-([0-9a-f]{16}|[0-9a-f]{24})-", name))


def path_pattern(address: str, project: str, domain: str) -> str:
    """The pattern on one computer: needs no name resolution, and knows names of any length. `address` is the URL of
    the internal listener."""
    # The SDK calls str.format on it.
    project, domain = (part.replace("{", "{{").replace("}", "}}") for part in (project, domain))
    return f"{address}/_app/{project}/{domain}/{{app_fqdn}}"
