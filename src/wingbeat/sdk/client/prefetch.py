"""Makes a repeated `flyte prefetch hf-model` the cache hit that the SDK intends. SDK 2.12.1 versions the cache by the
digest of the pickled task, which differs in each process."""

from __future__ import annotations

from importlib import import_module
from typing import Any


def install() -> None:
    serde: Any = import_module("flyte._internal.runtime.task_serde")
    original = serde.get_proto_task

    def get_proto_task(task: Any, *args: Any, **kwargs: Any) -> Any:
        template = original(task, *args, **kwargs)
        if template.id.name == "prefetch-hf-model.store_hf_model_task" and template.metadata.discoverable:
            code = serde.VersionParameters(func=task.func, image=task.image)
            template.metadata.discovery_version = task.cache.get_version(code)  # Salted by --force.
        return template

    serde.get_proto_task = get_proto_task
