"""Connects the SDK to a temporary server, for the pytest plugin."""

from __future__ import annotations

import contextlib
import os
import uuid
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from unittest import mock

import flyte

_SESSION = uuid.uuid4().hex


@contextlib.contextmanager
def connected(config: Path, root: Path) -> Iterator[None]:
    """Afterwards the SDK has its earlier configuration, or none.

    The SDK remembers uploads and images by the server's address, which an earlier session's server may have had."""
    state, caches = import_module("flyte._initialize"), import_module("flyte._persistence._db")
    scope = caches._cache_scope
    with (
        mock.patch.object(state, "_init_config", state._init_config),
        mock.patch.object(caches, "_cache_scope", lambda: f"{_SESSION}:{scope()}"),
    ):
        # These variables override the file, and may name a real server.
        others = {name: value for name, value in os.environ.items() if not name.startswith("FLYTE_")}
        with mock.patch.dict(os.environ, others, clear=True):
            flyte.init_from_config(config, root_dir=root)
        yield
