"""Refuses the arguments that the SDK would drop: a misspelt name, and a name that a positional argument also fills."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def check_arguments(parameters: Sequence[str], positional: int, names: Iterable[str]) -> None:
    """Raises TypeError, as a call of the plain function does."""
    for name in names:
        if name in parameters[:positional]:
            raise TypeError(f"the task got two values for its parameter `{name}`, by position and by name; pass one")
        if name not in parameters:
            import difflib  # Every task imports this module, and few need it.

            similar = difflib.get_close_matches(name, parameters, n=1, cutoff=0.5)
            advice = f"did you mean `{similar[0]}`?" if similar else f"it has {', '.join(parameters) or 'none'}"
            raise TypeError(f"the task has no parameter `{name}`; {advice}")
