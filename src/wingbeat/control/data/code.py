"""What a task's specification says about its code, image and environment."""

from __future__ import annotations

import base64
import json
import re
import zlib
from functools import lru_cache
from itertools import pairwise
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.task_definition_pb2 import TaskSpec
from google.protobuf.json_format import MessageToDict

from wingbeat.plugins.attempt.pods import pod_of

SEARCH_PATH = "_F_SYS_PATH"
_MAX_IMAGE_CACHE_BYTES = 1 << 20
_SHA256 = re.compile("[0-9a-f]{64}")
_LOGGING = ("LOG_LEVEL", "LOG_FORMAT", "USER_LOG_LEVEL", "FLYTE_RESET_ROOT_LOGGER")
_PLATFORM = ("_F_", "_U_", "WINGBEAT_")


class Code(msgspec.Struct, frozen=True):
    """What decides a task's result besides its inputs. Resources, retries and timeouts are not part of it."""

    bundle: str
    pickled: bool
    version: str
    """Empty for a container task or a query, which has no code besides its parts."""
    entry: tuple[str, str]
    """Its module, and its name there."""
    image: str
    images: dict[str, object]
    """Of the environments that it can call."""
    variables: dict[str, str]
    parts: dict[str, object]
    """By the words that name each in an event."""
    is_python: bool
    """Whether the SDK runs it."""
    has_own_version: bool
    """Whether the user gave its cache version. The SDK's is a SHA-256 of the source, or the digest of a pickle."""


@lru_cache(maxsize=256)
def code_of(spec: bytes) -> Code:
    """`spec` is a serialized TaskSpec."""
    template = TaskSpec.FromString(spec).task_template
    container = pod_of(template).container
    args = list(container.args)
    options = dict(pairwise(args))
    # The SDK's other arguments are locations and the version, which differ between uploads of the same code.
    if "--resolver" in options:
        args = args[args.index("--resolver") :]
    elif "--pkl" in options:
        args = []
    # A reusable task has only the size and version of its pool there.
    custom = {} if template.type == "actor" else MessageToDict(template.custom)
    bundle = options.get("--pkl") or options.get("--tgz") or ""
    has_code = bool(bundle) or not (template.type == "raw-container" or template.sql.statement)
    images = read_image_cache(image_cache := options.get("--image-cache", ""))
    return Code(
        bundle=(bundle or template.metadata.code_bundle_uri) if has_code else "",
        pickled="--pkl" in options,
        version=template.id.version if has_code else "",
        entry=(args[3], args[5]) if args[2:5:2] == ["mod", "instance"] and len(args) > 5 else ("", ""),
        image=container.image,
        images=images or {},
        variables={each.key: each.value for each in container.env},
        parts={
            "the list of images": image_cache if images is None else None,
            "the command": [*container.command, *args],
            "the signature": template.interface,
            "the list of secrets": list(template.security_context.secrets),
            "the query": template.sql.statement,
            "the plugin configuration": (custom, {each.key: each.value for each in container.config}),
            "the pod template": (template.metadata.pod_template_name, _pod_contents(template)),
        },
        is_python="--resolver" in options or "--pkl" in options,
        has_own_version="--pkl" not in options and not _SHA256.fullmatch(template.metadata.discovery_version),
    )


def changed_variable(old: dict[str, str], new: dict[str, str]) -> str:
    """As a reason. Those of the SDK and the server only steer how a task runs."""
    names = (each for each in sorted({*old, *new}) if each not in _LOGGING and not each.startswith(_PLATFORM))
    return next((f"the environment variable {name} changed" for name in names if old.get(name) != new.get(name)), "")


def read_image_cache(image_cache: str) -> dict[str, object] | None:
    """The images in the SDK's argument `--image-cache`, by environment. None if it cannot be read."""
    try:
        text = zlib.decompressobj(wbits=31).decompress(base64.b64decode(image_cache), _MAX_IMAGE_CACHE_BYTES)
        return dict(json.loads(text)["image_lookup"])
    except (ValueError, KeyError, TypeError, zlib.error):
        return None


def _pod_contents(template: TaskTemplate) -> list[object]:
    """What the containers run and see. The primary one's image, command and variables are compared by themselves."""
    pod = MessageToDict(template.k8s_pod.pod_spec)
    containers = pod.get("containers") or [{}]
    primary = template.config.get("primary_container_name") or containers[0].get("name")

    def contents(container: dict[str, Any]) -> list[object]:
        referenced = [each for each in container.get("env", ()) if "valueFrom" in each]
        own = () if container.get("name") == primary else ("image", "command", "args", "env")
        return [referenced, *(container.get(field) for field in ("envFrom", "volumeMounts", *own))]

    return [pod.get("volumes"), *map(contents, (*pod.get("initContainers", ()), *containers))]
