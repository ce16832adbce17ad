"""Tells with a deployment which fields of an input's default its class derives. Later clients lack the class."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable
from typing import Any

from ..needs import replace_coroutine

FEATURE = "client derived fields of defaults"
MODULE = "flyte._internal.runtime.convert"
NEEDS = (f"async {MODULE}:convert_upload_default_inputs(interface)!",)


async def _with_plans(original: Callable[..., Any], interface: Any) -> Any:
    from ..inputs.defaults import PLAN_KEY, plan_of  # Only a deployment needs these.
    from ..inputs.python_types import PythonShapes

    parameters = await original(interface)
    for each in parameters:
        declared, default = interface.inputs[each.name]
        with contextlib.suppress(Exception):  # Without a plan, a run must give the fields.
            if plan := plan_of(PythonShapes(lambda _: None).of(declared), default):
                each.parameter.var.type.annotation.annotations[PLAN_KEY] = json.dumps(plan, separators=(",", ":"))
    return parameters


def install() -> None:
    replace_coroutine(NEEDS[0], _with_plans)
