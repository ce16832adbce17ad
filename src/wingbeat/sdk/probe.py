"""Run by path in any interpreter. Prints a JSON object: for each feature, why its SDK does not fit, or ""."""

from __future__ import annotations

import importlib.metadata
import json
import runpy
import sys


def _is_installed(distribution: str) -> bool:
    return any(importlib.metadata.distributions(name=distribution))


def main() -> None:
    folder = __file__.rpartition("/")[0]
    sys.path[:] = [entry for entry in sys.path if entry != folder]
    internals = runpy.run_path(f"{folder}/adapter.py")["load"]("sdk.internals")
    names = [name for name, row in internals.FEATURES.items() if not row.plugin or _is_installed(row.plugin)]
    print("\n" + json.dumps({name: internals.problem(name) for name in names}))  # Imports may have printed, too.


if __name__ == "__main__":
    main()
