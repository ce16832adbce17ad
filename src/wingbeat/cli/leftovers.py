"""What a server left running when it was killed, or was asked to keep its tasks: zygotes and task processes."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from wingbeat.server.local.folder import DataFolder, is_listening

ATTEMPTS = "attempts"
"""Where the server keeps what it knows of launches, in the data folder."""


def end_leftovers(folder: DataFolder) -> bool:
    """End them; whether there were any. The caller holds the folder's lock."""
    found = [path for path in folder.runtime_dir.glob("z-*.sock") if is_listening(path)] if folder.id else []
    if not found:
        return False
    import structlog

    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    asyncio.run(_end(folder.path / ATTEMPTS, folder.runtime_dir, folder.id))
    return True


async def _end(state_dir: Path, runtime_dir: Path, marker: str) -> None:
    from wingbeat.machine import LocalMachine

    # It takes up what is there, as a server would, and lets go of it by ending it.
    machine = LocalMachine(state_dir, runtime_dir, marker=marker)
    await machine.start()
    await machine.stop(keep=False)
