"""Released names of what is now in `wingbeat.sdk`. This file can also be run or loaded by path, without Wingbeat."""

import runpy
import sys
from pathlib import Path

STORAGE_VARIABLE = "_WINGBEAT_STORAGE"
LAUNCHES_VARIABLE = "_WINGBEAT_LAUNCHES"

_adapter = runpy.run_path(str(Path(__file__).absolute().parent.with_name("sdk") / "adapter.py"))
install, main = _adapter["install"], _adapter["main"]


def install_downloads() -> str:
    return str(_adapter["_module"]("storage").install())


if __name__ == "__main__":
    sys.path[:] = [entry for entry in sys.path if Path(entry).resolve() != Path(__file__).resolve().parent]
    main(sys.argv[1:])
