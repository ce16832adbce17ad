"""Names the arguments that a task lacks. The SDK drops them, or raises if there are too many arguments in all."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any


def ignored_arguments(task: Any, names: Iterable[str]) -> list[str]:
    """A warning for each. `task` is a template, or the details of a deployed task."""
    interface = getattr(task, "native_interface", None) or getattr(task, "interface", None)
    parameters = getattr(interface, "inputs", None)
    if not isinstance(parameters, dict):
        return []
    warnings = []
    for name in names:
        if name not in parameters:
            import difflib  # Every task imports this module, and few need it.

            similar = difflib.get_close_matches(name, parameters, n=1, cutoff=0.5)
            advice = f"did you mean `{similar[0]}`?" if similar else f"it has {', '.join(parameters) or 'none'}"
            warnings.append(f"{task.name} has no parameter `{name}`, and does not get that argument; {advice}")
    return warnings
