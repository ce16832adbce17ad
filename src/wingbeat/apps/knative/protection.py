"""Turns an app's template into one that shows no credential and, with `requires_auth`, has a guard. Pure.

Like the init process, that is no part of a revision's hash. A template keeps the programs and the guard's image that it
was written with, because any change would replace its pods. Only another `PROTECTION` makes it again.
"""

from __future__ import annotations

import copy
import hashlib
from pathlib import Path

import msgspec

from wingbeat.apps.backend import Revision
from wingbeat.apps.knative import credentials, guard, launch, wrapper
from wingbeat.apps.knative.objects import NUMBER, PROTECTION, protection_of
from wingbeat.apps.knative.template import Json, primary_container
from wingbeat.apps.specs import parse
from wingbeat.plugins.pod.credentials import from_secret
from wingbeat.plugins.pod.patched import name_secrets
from wingbeat.sdk.bundle import bundle

COMMAND = "wingbeat.dev/command"
"""On a protected template: a digest of the app's own command."""
_IF_PYTHON = (
    "if python3 -ISc 'import ctypes, sys; sys.exit(sys.version_info < (3, 9))' 2>/dev/null; "
    'then exec python3 -ISc "$@"; fi; export PORT="$2"; shift 2; exec "$@"'
)
"""Nothing is known about the image of an app with its own command."""


class Protection:
    """For the apps of one namespace. Without a `guard`, there is no gateway whose proof a pod could require.

    It is `strict` where calls between apps pass the gateway too. Otherwise they arrive through Kourier like those of
    any other pod, and the guard only keeps them from naming a user."""

    def __init__(self, guard: guard.Guard | None, *, strict: bool) -> None:
        self._guard, self._strict = guard, strict

    def marked(self, revision: Revision) -> Revision:
        """With `PROTECTION` on the templates that need any, also on those of the earlier revisions that it names."""
        marks = ["secret"] if _secret_values(revision) else []
        if self._guards(revision):
            marks.append("strict-guard" if self._strict else "guard")
        template = revision.template
        if marks:
            metadata = template.get("metadata") or {}
            annotations = {**(metadata.get("annotations") or {}), PROTECTION: ",".join(marks)}
            template = {**template, "metadata": {**metadata, "annotations": annotations}}
        others = tuple(map(self.marked, revision.others))
        fallback = revision.fallback and self.marked(revision.fallback)
        return msgspec.structs.replace(revision, template=template, others=others, fallback=fallback)

    def secret_values(self, revision: Revision) -> dict[str, str]:
        """The content of the Secret that the `marked` revisions share. Empty if they need none."""
        named = [each for each in (revision.fallback, *revision.others, revision) if each]
        if not any(protection_of(each.template) for each in named):
            return {}
        key = {guard.KEY_VARIABLE: self._guard.key_set(revision.app)} if self._guard else {}
        return {name: value for each in named for name, value in _secret_values(each).items()} | key

    def template(self, revision: Revision, current: Json) -> Json:
        """What to write for a `marked` revision. `current` is as for `launch.template`."""
        if current and protection_of(current) != protection_of(revision.template):
            current = launch.without_programs(current)
        result = launch.template(revision, current)
        if not protection_of(result):
            return result
        result = copy.deepcopy(result)
        pod, guarded = result["spec"], self._guards(revision)
        credentials.extract(result, revision.label)
        spec = parse(revision.spec)
        own = primary_container(pod, primary := spec.pod.primary_container_name)
        if wrapped := _wrap(own, revision, revision.port if guarded else 0):
            name_secrets(own, spec)
        if self._guard and guarded:
            key = from_secret(guard.KEY_VARIABLE, credentials.secret_name(revision.label))
            guard.add_proxy(pod, own, revision, image=self._guard.image, key=key, strict=self._strict, wrapped=wrapped)
        given = primary_container(revision.template["spec"], primary)
        command = msgspec.json.encode([given.get("command"), given.get("args")])
        result["metadata"]["annotations"][COMMAND] = hashlib.sha256(command).hexdigest()[:16]
        _keep_programs(result, current, revision.number)
        return result

    def _guards(self, revision: Revision) -> bool:
        return self._guard is not None and (revision.requires_auth or (self._strict and not revision.public))


def _secret_values(revision: Revision) -> dict[str, str]:
    return credentials.extract(copy.deepcopy(revision.template), revision.label)


def _wrap(own: Json, revision: Revision, port: int) -> bool:
    """Put `wrapper.py` in front of the command. False if that is the image's, or there is no need to touch it."""
    program = [*bundle(Path(wrapper.__file__)), str(port)]
    if revision.argv[:1] == ("fserve",):
        part = "command" if own.get("command") else "args"
        own[part] = ["python3", "-ISc", *program, *own[part]]
    elif port and own.get("command"):
        own["command"] = ["/bin/sh", "-c", _IF_PYTHON, "sh", *program, *own["command"]]
    else:
        return False
    return True


def _keep_programs(template: Json, current: Json, number: int) -> None:
    before = current.get("metadata") or {}
    same_command = (before.get("annotations") or {}).get(COMMAND) == template["metadata"]["annotations"][COMMAND]
    if not same_command or (before.get("labels") or {}).get(NUMBER) != str(number):
        return
    written = {each.get("name"): each for each in current["spec"]["containers"]}
    for container in template["spec"]["containers"]:
        old = written.get(container.get("name"), {})
        container |= {part: old[part] for part in ("image", "command", "args") if part in old}
