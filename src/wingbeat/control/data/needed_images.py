"""The images that unfinished runs may still launch."""

from __future__ import annotations

from itertools import pairwise

from flyteidl2.task.task_definition_pb2 import TaskSpec
from google.protobuf.message import DecodeError

from wingbeat.control.data.code import read_image_cache
from wingbeat.database import Connection
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.resources import ActionPhase

_UNFINISHED = ", ".join(str(phase.value) for phase in ActionPhase if not phase.terminal)
_SPECS = f"""
SELECT used.project, blobs.data FROM (
  SELECT DISTINCT a.project, a.spec_digest FROM actions r JOIN actions a
    ON a.org = r.org AND a.project = r.project AND a.domain = r.domain AND a.run = r.run
  WHERE r.parent = '' AND r.phase IN ({_UNFINISHED}) AND a.task_name IS NOT NULL
) used JOIN blobs ON blobs.digest = used.spec_digest
"""


def needed_images(c: Connection) -> set[tuple[str, str]]:
    """Project and image of each task that an unfinished run has called, and of the environments it depends on."""
    return {(project, image) for project, spec in c.query(_SPECS) for image in _images_of(bytes(spec)) if image}


def _images_of(spec: bytes) -> list[str]:
    try:
        container = pod_of(TaskSpec.FromString(spec).task_template).container
    except (DecodeError, PermanentPluginError):  # A trace, or a task that cannot run.
        return []
    children = read_image_cache(dict(pairwise(container.args)).get("--image-cache", "")) or {}
    return [container.image, *map(str, children.values())]
