"""The released location of `_legacy/copying.py`. It is a file and not an alias because callers also run it by path."""

import runpy
import sys
from pathlib import Path

_names = runpy.run_path(str(Path(__file__).absolute().parent.with_name("_legacy") / "copying.py"))
globals().update({name: value for name, value in _names.items() if not name.startswith("_")})

if __name__ == "__main__":
    sys.path[:] = [entry for entry in sys.path if Path(entry).resolve() != Path(__file__).resolve().parent]
    _names["main"](sys.argv[1:])
