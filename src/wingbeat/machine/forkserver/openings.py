"""The import statements that open a task's body. Nothing else in the body has run by then, so they can be preloaded."""

from __future__ import annotations

import dis
import itertools
import os
import sys
from types import CodeType, FunctionType
from typing import NamedTuple

BODY = "<body>"
"""Among a profile's exclusions: the imports in the task's body."""
_WITHOUT_EFFECT = frozenset(
    {"RESUME", "RETURN_GENERATOR", "GEN_START", "MAKE_CELL", "COPY_FREE_VARS", "NOP", "EXTENDED_ARG", "POP_TOP", "SWAP"}
    | {"ROT_TWO", "LOAD_CONST", "LOAD_SMALL_INT", "STORE_FAST", "STORE_DEREF", "RETURN_VALUE", "RETURN_CONST"}
)
"""Any other instruction, such as one of a newer Python, ends an opening."""


class Opening(NamedTuple):
    imports: list[str]
    """Without those of the standard library and the SDK."""
    end: int
    """The offset in the bytecode of the first line that does anything else."""


def is_standard(module: str) -> bool:
    """Whether it belongs to the standard library or the SDK, and the code bundle has no module of that name."""
    package = module.partition(".")[0]
    known = package in sys.stdlib_module_names or package == "flyte"
    return known and not os.path.exists(f"{package}.py") and not os.path.exists(f"{package}/__init__.py")


def opening_of(code: CodeType) -> Opening:
    allowed = _WITHOUT_EFFECT | {"IMPORT_NAME", "IMPORT_FROM"}
    other = next((each for each in dis.get_instructions(code) if each.opname not in allowed), None)
    if other is None:
        end = len(code.co_code)
    elif other.opname == "JUMP_FORWARD":  # The end of a `try` block.
        end = other.offset
    else:
        end = max((offset for offset, _ in dis.findlinestarts(code) if offset <= other.offset), default=0)
    imports, constants = [], []
    for instruction in itertools.takewhile(lambda each: each.offset < end, dis.get_instructions(code)):
        if instruction.opname.startswith("LOAD_"):
            constants.append(instruction.argval)
        elif instruction.opname == "IMPORT_NAME":
            level, members = constants[-2:]
            if level or not is_standard(instruction.argval):
                imports.append(" ".join(("." * level + instruction.argval, *(members or ()))))
    return Opening(imports, end)


def body_of(task: object) -> CodeType | None:
    """The code of a plain task that opens with imports. A plugin's task may prepare its process, or use another one."""
    if type(task).__name__ != "AsyncFunctionTaskTemplate":
        return None
    function = getattr(task, "func", None)
    if type(function) is FunctionType and opening_of(function.__code__).imports:
        return function.__code__
    return None


def tasks_with_openings(module: str) -> list[str]:
    members = getattr(sys.modules.get(module), "__dict__", {})
    return [name for name, member in list(members.items()) if body_of(member)]
