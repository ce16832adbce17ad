"""What `from wingbeat.X import *` gives. To add a release to the snapshot:

PYTHONPATH=RELEASE/src python tests/compatibility/exports.py VERSION

A package with forwarded names computes its `__all__`, which includes the submodules imported so far. So this runs in a
process of its own, and imports what `wingbeat up` does.
"""

import json
import re
import sys
from importlib import import_module
from pathlib import Path

import wingbeat

SOURCE = Path(wingbeat.__file__).parent
SNAPSHOT = Path(__file__).with_suffix(".json")


def exports():
    """The `__all__` of each package, and of each module that assigns one."""
    import_module("wingbeat.server.app")
    files = [
        x for x in sorted(SOURCE.rglob("*.py")) if x.stem == "__init__" or re.search("(?m)^__all__", x.read_text())
    ]
    paths = [".".join(x.relative_to(SOURCE.parent).with_suffix("").parts).removesuffix(".__init__") for x in files]
    modules = {path: import_module(path) for path in paths if "._" not in path}
    return {path: " ".join(sorted(set(x.__all__))) for path, x in modules.items() if hasattr(x, "__all__")}


if __name__ == "__main__":
    if len(sys.argv) > 1:
        recorded = json.loads(SNAPSHOT.read_text())
        recorded.setdefault(sys.argv[1], exports())  # never changes an entry
        SNAPSHOT.write_text(json.dumps(recorded, indent=1) + "\n")
    else:
        print(json.dumps(exports()))
