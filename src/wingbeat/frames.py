"""Shows the flyte client what a data frame is, for its commands that have not imported any of the user's code.

The SDK knows the type only once its data frame engine was imported, which it leaves out to start quickly. So
`flyte get io` of flyte 2.12.1 ends with "No transformers could reverse Flyte literal type structured_dataset_type".
Where Wingbeat is installed beside it, the SDK loads this by its entry points of the group `flyte.plugins.types`.
It is also where a client gets its adaptations to a storage folder: see docs/decisions/0003-raw-data.md.
"""

from __future__ import annotations

import atexit
import functools
import runpy
import shutil
import tempfile
from pathlib import Path
from typing import Any

import fsspec
from flyte import storage
from flyte.io import File
from flyte.types import TypeEngine, TypeTransformer
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.types_pb2 import LiteralType


class _Unseen:
    """Stands in the SDK's registry for data frames, until their engine is there. No value has this type."""


class _Transformer(TypeTransformer[_Unseen]):
    def __init__(self) -> None:
        super().__init__("data frames that no code has imported yet", _Unseen)

    def guess_python_type(self, literal_type: LiteralType) -> Any:
        if not literal_type.HasField("structured_dataset_type"):
            raise ValueError("not a data frame")
        from flyte.io import DataFrame  # registers the engine, 0.2 s

        return DataFrame

    def get_literal_type(self, t: Any) -> LiteralType:
        raise ValueError("no value has this type")

    async def to_literal(self, python_val: Any, python_type: Any, expected: LiteralType) -> Literal:
        raise ValueError("no value has this type")

    async def to_python_value(self, lv: Literal, expected_python_type: Any) -> Any:
        raise ValueError("no value has this type")


def _decode_from_bare_paths() -> None:
    """Clients get `local://` and `wingbeat://` URIs, which only readers built on fsspec understand."""
    from flyte.io.extend import DataFrameTransformerEngine as Engine

    original = Engine.open_as

    @functools.wraps(original)
    async def open_as(self: Any, sd: Any, *args: Any, **kwargs: Any) -> Any:
        if sd.uri.startswith("local:///"):
            sd = type(sd)(uri=sd.uri.removeprefix("local://"), metadata=sd.metadata)
        if not sd.uri.startswith("wingbeat://"):
            return await original(self, sd, *args, **kwargs)
        folder = tempfile.mkdtemp(prefix="wingbeat-frame-")
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        copy = await storage.get(sd.uri, folder, recursive=True)
        frame = await original(self, type(sd)(uri=copy, metadata=sd.metadata), *args, **kwargs)
        if type(frame).__module__.partition(".")[0] in ("pandas", "pyarrow"):  # others may read lazily
            shutil.rmtree(folder, ignore_errors=True)
        return frame

    Engine.open_as = open_as  # type: ignore[method-assign]


def register() -> None:
    TypeEngine.register(_Transformer())
    fsspec.register_implementation("wingbeat", "wingbeat.client.filesystem.ServerFileSystem", clobber=True)
    if hasattr(File.download, "_wingbeat_copies"):
        return  # a task, which has all of copying.py
    # By path, because importing the package would import the server's dependencies.
    runpy.run_path(str(Path(__file__).with_name("storage") / "copying.py"))["install_downloads"]()
    _decode_from_bare_paths()
    from wingbeat.client import session, uploads

    session.install()
    uploads.install()
