"""Whether two task specifications run the same code."""

from __future__ import annotations

import asyncio
import base64
import json
import zlib
from functools import lru_cache, partial
from itertools import pairwise

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.task_definition_pb2 import TaskSpec
from google.protobuf.json_format import MessageToDict

from wingbeat.control.data.bundles import KEPT_ANSWERS, content_digest
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage

_MAX_IMAGE_CACHE_BYTES = 1 << 20


class Code(msgspec.Struct, frozen=True):
    """What decides a task's result besides its inputs. Resources, retries and timeouts are not part of it."""

    bundle: str
    pickled: bool
    version: str
    parts: dict[str, object]
    """By the words that name each in an event."""


@lru_cache(maxsize=64)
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
    return Code(
        bundle=options.get("--pkl") or options.get("--tgz") or template.metadata.code_bundle_uri,
        pickled="--pkl" in options,
        version=template.id.version,
        parts={
            "the image": container.image,
            **_images_of_children(options.get("--image-cache", "")),
            "the command": [*container.command, *args],
            "an environment variable": {each.key: each.value for each in container.env},
            "the query": template.sql.statement,
            "the plugin configuration": (custom, {each.key: each.value for each in container.config}),
            "a container of the pod": _other_containers(template),
        },
    )


def read_image_cache(image_cache: str) -> dict[str, object] | None:
    """The images in the SDK's argument `--image-cache`, by environment. None if it cannot be read."""
    try:
        text = zlib.decompressobj(wbits=31).decompress(base64.b64decode(image_cache), _MAX_IMAGE_CACHE_BYTES)
        return dict(json.loads(text)["image_lookup"])
    except (ValueError, KeyError, TypeError, zlib.error):
        return None


def _images_of_children(image_cache: str) -> dict[str, object]:
    """The SDK's image cache also names the runs that built the images, which differ between submissions."""
    if (images := read_image_cache(image_cache)) is None:
        return {"the list of images": image_cache}
    return {"the list of images": None} | {f"the image of environment {name!r}": images[name] for name in images}


def _other_containers(template: TaskTemplate) -> list[object]:
    pod = MessageToDict(template.k8s_pod.pod_spec)
    containers = pod.get("containers") or [{}]
    primary = template.config.get("primary_container_name") or containers[0].get("name")
    others = [each for each in (*pod.get("initContainers", ()), *containers) if each.get("name") != primary]
    return [[each.get(field) for field in ("image", "command", "args", "env")] for each in others]


class CodeComparison:
    """Compares code by content, since users choose versions freely. What it cannot compare counts as different.

    The SDK stores a bundle under its digest, so one URI always has the same content."""

    def __init__(self, storage: Storage) -> None:
        self._digest = lru_cache(maxsize=KEPT_ANSWERS)(partial(content_digest, storage))
        self._reading = asyncio.Lock()  # The children of a fan-out ask for the same bundles at once.

    async def difference(self, old_spec: bytes, new_spec: bytes, run: str) -> str:
        """How the code differs from `old_spec`, which `run` had; empty if it does not. Raises StorageUnavailable."""
        if not old_spec:
            return f"the code of run {run} is no longer recorded"
        if old_spec == new_spec:
            return ""
        old, new = code_of(old_spec), code_of(new_spec)
        if old.bundle != new.bundle:
            digests = {await self._bundle_digest(old), await self._bundle_digest(new)}
            if "" in digests:
                return (
                    f"the code bundle cannot be compared with that of run {run}: one is missing, damaged or too large"
                )
            if len(digests) > 1:
                return f"the code bundle has changed since run {run}"
        for what, value in old.parts.items():
            if new.parts.get(what, value) != value:
                return f"{what} has changed since run {run}"
        if not old.bundle and old.version != new.version:  # The code is in the image, whose tag may have moved.
            return f"the version has changed since run {run}"
        return ""

    async def _bundle_digest(self, code: Code) -> str:
        if not code.bundle:
            return "none"
        try:
            async with self._reading:
                return await asyncio.to_thread(self._digest, code.bundle, pickled=code.pickled)
        except (ObjectMissing, OutsideStorage):
            return ""
