"""The entry to the worker in `reusable/`: run by path on one machine, and as `python3 -c <pod_source()>` in a pod."""

from __future__ import annotations

import importlib
import importlib.machinery
import importlib.util
import os
import sys
from collections.abc import Callable

_FOLDER = os.path.dirname(os.path.abspath(__file__))
_POD_MODULES = ("needs", "modules", "unpickling", "reusable.output", "reusable.execution", "reusable.server")
"""In import order."""
_POD_PROGRAM = """\
import importlib.machinery, importlib.util, sys
for name, source in {sources!r}.items():
    module = sys.modules[name] = importlib.util.module_from_spec(importlib.machinery.ModuleSpec(name, None))
    exec(compile(source, f"<{{name}}>", "exec"), vars(module))
del sys.path[0]
module.main(sys.argv[1:])
"""


def pod_source() -> str:
    """The worker as one self-contained program."""
    sources = {}
    for name in _POD_MODULES:
        with open(os.path.join(_FOLDER, *name.split(".")) + ".py", encoding="utf-8") as file:
            sources[f"_wingbeat_worker.{name}"] = file.read()
    return _POD_PROGRAM.format(sources=sources)


def main(argv: list[str], ready: Callable[[], None] = lambda: None) -> None:
    package = importlib.machinery.ModuleSpec("_wingbeat_worker", None, is_package=True)
    package.submodule_search_locations = [_FOLDER]
    sys.modules[package.name] = importlib.util.module_from_spec(package)
    importlib.import_module(f"{package.name}.reusable.server").main(argv, ready)


if __name__ == "__main__":
    del sys.path[0]  # the folder of this file: no module of it may shadow one of the task's
    main(sys.argv[1:])
