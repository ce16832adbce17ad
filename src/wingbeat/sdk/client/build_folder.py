"""Gives each image build a private temporary folder, and removes it after the upload. Refuses sources with a key.

The SDK's remote builder leaves the image's commands and sources in the temporary folder, with the umask's mode.
As in a code bundle, a `.env*` is left out of the sources unless a layer names it.
"""

from __future__ import annotations

import functools
import inspect
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from ..bundle_credentials import holds_key
from ..needs import replace, replace_coroutine

FEATURE = "private image builds"
BUILDER = "flyte._internal.imagebuild.remote_builder"
_UPLOAD = f"async {BUILDER}:_validate_configuration(image)"
_COPY = f"def {BUILDER}:_get_layers_proto(image,context_path)"
_MODULES = (BUILDER, "flyte._internal.imagebuild.utils")
_COPY_FILES = tuple(f"def {module}:copy_files_to_context(src,context_path,ignore_patterns)!" for module in _MODULES)
NEEDS = (_UPLOAD, _COPY, *_COPY_FILES, f"def {BUILDER}:tempfile.gettempdir")
_folder: ContextVar[str] = ContextVar("wingbeat_build_folder")


def install() -> None:
    redirected = SimpleNamespace(**{**vars(tempfile), "gettempdir": _temporary_folder})
    for module in _MODULES:  # The second writes a pixi script's manifest.
        vars(import_module(module))["tempfile"] = redirected
    replace_coroutine(_UPLOAD, _upload_privately)
    replace(_COPY, _refusing_keys)
    for need in _COPY_FILES:
        replace(need, _without_env_files)


def _temporary_folder() -> str:
    return _folder.get(tempfile.gettempdir())


async def _upload_privately(upload: Callable[..., Awaitable[Any]], *args: Any, **options: Any) -> Any:
    with tempfile.TemporaryDirectory(prefix="wingbeat-image-") as folder:
        token = _folder.set(folder)
        try:
            return await upload(*args, **options)
        finally:
            _folder.reset(token)


def _without_env_files(copy_files: Callable[..., Path]) -> Callable[..., Path]:
    default = inspect.signature(copy_files).parameters["ignore_patterns"].default

    @functools.wraps(copy_files)
    def copy(src: Path, context_path: Path, ignore_patterns: Sequence[str] = default) -> Path:
        """The patterns apply to what a folder contains. A later one, such as `!.env`, wins."""
        return copy_files(src, context_path, ["**/.env*", *ignore_patterns])

    return copy


def _refusing_keys(copy_sources: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(copy_sources)
    def get_layers(image: Any, context_path: Path, *args: Any, **options: Any) -> Any:
        layers = copy_sources(image, context_path, *args, **options)
        for file in context_path.rglob("*"):
            if file.is_file() and holds_key(file):
                source = file.relative_to(context_path).as_posix().removeprefix("_flyte_abs_context")
                raise ValueError(
                    f"{source} holds a Wingbeat key, and other users can read the sources of the image {image.name!r}. "
                    "Move the file away, or list it in .dockerignore. Pass keys as secrets"
                )
        return layers

    return get_layers
