"""Keeps the subfolders of a directory that a client uploads. SDK 2.12.1 puts all of its files into one folder."""

from __future__ import annotations

import asyncio
import functools
import uuid
from pathlib import Path
from typing import Any

import flyte.remote
from flyte._initialize import ensure_client, get_init_config
from flyte.remote import _data
from flyte.syncify import syncify

from .blocks import reporting

AT_ONCE = 32


def install() -> None:
    original = _data.upload_dir

    @functools.wraps(original, updated=())
    async def upload_dir(dir_path: Path, verify: bool = True, prefix: str | None = None, **options: Any) -> str:
        files = [path for path in dir_path.rglob("*") if path.is_file()]
        if not files and dir_path.is_dir():
            raise ValueError(f"{dir_path} has no files to upload; to pass an empty directory, use Dir.empty()")
        if not files:  # It is not a directory, which the SDK reports.
            return str(await original.aio(dir_path=dir_path, verify=verify, prefix=prefix, **options))
        ensure_client()  # type: ignore[no-untyped-call]
        root, slots = prefix or uuid.uuid4().hex, asyncio.Semaphore(AT_ONCE)

        async def upload(path: Path) -> str:
            parts = path.relative_to(dir_path).parts
            async with slots:
                _, uri = await _data._upload_single_file(
                    cfg=get_init_config(), fp=path, verify=verify, basedir="/".join((root, *parts[:-1])), **options
                )
            return str(uri).rsplit("/", len(parts))[0]

        with reporting(dir_path.name, sum(path.stat().st_size for path in files)):
            return (await asyncio.gather(*map(upload, files)))[0]

    for module in (_data, flyte.remote):
        vars(module)["upload_dir"] = syncify(upload_dir)
