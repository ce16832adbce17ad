"""The names of `wingbeat.storage.copying`, on top of `wingbeat.sdk`. It is loaded by path, without Wingbeat."""

import runpy
from pathlib import Path

STORAGE_VARIABLE = "_WINGBEAT_STORAGE"
LAUNCHES_VARIABLE = "_WINGBEAT_LAUNCHES"

_adapter = runpy.run_path(str(Path(__file__).absolute().parent.with_name("sdk") / "adapter.py"))
install, main = _adapter["install"], _adapter["main"]


def install_downloads() -> str:
    return str(_adapter["load"]("sdk.storage").install())
