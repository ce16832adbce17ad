"""Connects the SDK's type engine to this package. A pod whose replay is off runs this file in place of `a0`."""

from __future__ import annotations

import contextvars
import datetime as dt
import functools
import inspect
import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from ..guards import install_or_refuse
from ..needs import replace, replace_coroutine, unmet
from ..runtime.bucket_objects import FEATURE as OBJECTS
from ..runtime.bucket_objects import NEEDS as OBJECT_NEEDS
from ..runtime.bucket_objects import install as install_objects
from ..runtime.bucket_proxy import install_in_pod as install_bucket_proxy
from ..runtime.deferred import after_import
from ..runtime.output_masking import install as mask_output
from .arguments import check_arguments
from .deployed import keeping_schema, real_class, with_any_items
from .enum_names import with_members
from .fields import is_model
from .frames import frame_change
from .metadata import keys_of, set_offset, set_order, time_of, with_offset, with_sorted_keys
from .repairs import repaired
from .sending import ENGINE, encode
from .unset import restore_unset

FEATURE = "values as they were sent"
_BINDER = "def flyte.models:NativeInterface.convert_to_kwargs"
_MODEL_READER = f"def {ENGINE}:PydanticTransformer.from_binary_idl(binary_idl_object,expected_python_type)"
_MODEL_IN_WRAPPER = "def flyte.types._tuple_dict:PydanticWrappingTransformer._convert_value_for_pydantic(value)"
_WRAPPER_READER = "async flyte.types._tuple_dict:PydanticWrappingTransformer.to_python_value(lv)"
_GUESSES: dict[str, Callable[[Any], Any]] = {
    f"def {ENGINE}:_create_pydantic_model_from_schema(schema)": keeping_schema,
    f"def {ENGINE}:convert_mashumaro_json_schema_to_python_class(schema)": keeping_schema,
    f"def {ENGINE}:_get_element_type(element_property)": with_any_items,
}
_TRACE_INPUTS = {
    "flyte._internal.controllers.remote._controller": "RemoteController",
    "flyte._internal.controllers._local_controller": "LocalController",
}
_FRAMES = "flyte.io._dataframe.basic_dfs"
_FRAME_WRITER = f"async {_FRAMES}:PandasToParquetEncodingHandler.encode(self,dataframe)"
FRAMES_FEATURE = "pandas frames as they were sent"
FRAMES_NEEDS = (_FRAME_WRITER,)
_is_unchecked: contextvars.ContextVar[bool] = contextvars.ContextVar("wingbeat_is_unchecked", default=False)
"""Inside a value whose whole is checked."""
_is_trace_input: contextvars.ContextVar[bool] = contextvars.ContextVar("wingbeat_is_trace_input", default=False)
"""Nothing decodes those."""


def legacy_rule() -> contextvars.ContextVar[Callable[[], bool]]:
    """Its value says whether to convert as release 0.5 did, so that a replay repeats a call of that release. It is
    kept on the SDK, because this package can be imported under several names."""
    state = vars(sys.modules["flyte"])
    if "_wingbeat_legacy_values" not in state:
        state["_wingbeat_legacy_values"] = contextvars.ContextVar("wingbeat_legacy_values", default=lambda: False)
    rule: contextvars.ContextVar[Callable[[], bool]] = state["_wingbeat_legacy_values"]
    return rule


def _is_legacy() -> bool:
    return legacy_rule().get()()


async def _write(original: Any, python_val: Any, python_type: Any, expected: Any) -> Any:
    if _is_legacy():
        return await original(python_val, python_type, expected)
    python_type = real_class(python_val, python_type)
    if _is_unchecked.get() or _is_trace_input.get():
        return await original(python_val, python_type, expected)
    checked = functools.partial(_within, _is_unchecked, encode)
    return await checked(lambda value: original(value, python_type, expected), python_val, python_type)


async def _within(flag: contextvars.ContextVar[bool], function: Any, /, *args: Any, **kwargs: Any) -> Any:
    before = flag.get()
    flag.set(True)
    try:
        return await function(*args, **kwargs)
    finally:
        flag.set(before)  # Not a reset: an abandoned coroutine is closed in another context.


async def _write_dict(original: Any, transformer: Any, python_val: Any, *args: Any, **kwargs: Any) -> Any:
    literal = await original(transformer, python_val, *args, **kwargs)
    if literal.HasField("map") and not _is_legacy():
        set_order(literal, python_val)
    return literal


async def _read_dict(original: Any, transformer: Any, lv: Any, *args: Any, **kwargs: Any) -> Any:
    value = await original(transformer, lv, *args, **kwargs)
    if lv.HasField("map") and type(value) is dict:
        return {key: value[key] for key in (sorted(value) if _is_legacy() else keys_of(lv))}
    return with_sorted_keys(value) if lv.scalar.HasField("generic") and not lv.metadata else value


async def _write_frame(original: Any, handler: Any, dataframe: Any, *args: Any, **kwargs: Any) -> Any:
    if not (_is_trace_input.get() or _is_legacy()) and (change := frame_change(dataframe.val)):
        raise sys.modules[ENGINE].TypeTransformerFailedError(f"{change}.")
    return await original(handler, dataframe, *args, **kwargs)


async def _write_time(original: Any, python_val: Any, *args: Any, **kwargs: Any) -> Any:
    if not isinstance(python_val, dt.datetime) or _is_legacy():
        return await original(python_val, *args, **kwargs)
    literal = await original(time := with_offset(python_val), *args, **kwargs)
    set_offset(literal, time)
    return literal


async def _read_time(original: Any, lv: Any, *args: Any, **kwargs: Any) -> Any:
    """Also for a date, because the caller of a deployed task passes a time for it."""
    value = await original(lv, *args, **kwargs)
    if not lv.scalar.primitive.HasField("datetime") or _is_legacy():
        return value
    return time_of(lv) if isinstance(value, dt.datetime) else time_of(lv).date()


async def _read_models(original: Any, transformer: Any, lv: Any, *args: Any, **kwargs: Any) -> Any:
    value = await original(transformer, lv, *args, **kwargs)
    if not _is_legacy():
        restore_unset(lv, value)
    return value


def _checking_arguments(original: Any) -> Any:
    @functools.wraps(original)
    def convert_to_kwargs(interface: Any, /, *args: Any, **kwargs: Any) -> Any:
        if kwargs and not (_is_unchecked.get() or _is_trace_input.get() or _is_legacy()):
            check_arguments(list(interface.inputs), len(args), kwargs)
        return original(interface, *args, **kwargs)

    return convert_to_kwargs


def _reading_names(original: Any) -> Any:
    """A sender without these hooks stores a field under its name, and a model with an alias would ignore it."""

    @functools.wraps(original)
    def from_binary_idl(transformer: Any, binary_idl_object: Any, expected_python_type: Any) -> Any:
        if binary_idl_object.tag != "msgpack" or _is_legacy():
            return original(transformer, binary_idl_object, expected_python_type)
        data = import_module("msgpack").loads(binary_idl_object.value, strict_map_key=False)
        data = sys.modules[ENGINE]._walk_enum_fields(data, expected_python_type, to_names=False)
        options = {"strict": False, "context": {"deserialize": True}, "by_name": True}
        try:
            return expected_python_type.model_validate(data, **options)
        except ValueError:
            if (members := with_members(data, expected_python_type)) == data:
                raise
        return expected_python_type.model_validate(members, **options)

    return from_binary_idl


def _keeping_aliases(original: Any) -> Any:
    """For a model in a NamedTuple or TypedDict, which the SDK turns into a dict and back before it encodes it."""

    @functools.wraps(original)
    def convert(transformer: Any, value: Any, *args: Any, **kwargs: Any) -> Any:
        data = original(transformer, value, *args, **kwargs)
        return repaired(value, data) if is_model(value) and not _is_legacy() else data

    return convert


_HOOKS: dict[str, Callable[..., Any]] = {
    f"async {ENGINE}:TypeEngine.to_literal(python_val,python_type,expected)": _write,
    f"async {ENGINE}:DictTransformer.to_literal(python_val)": _write_dict,
    f"async {ENGINE}:DictTransformer.to_python_value(lv)": _read_dict,
    f"async {ENGINE}:DatetimeTransformer.to_literal(python_val)": _write_time,
    f"async {ENGINE}:DatetimeTransformer.to_python_value(lv)": _read_time,
    f"async {ENGINE}:DateTransformer.to_python_value(lv)": _read_time,
    f"async {ENGINE}:PydanticTransformer.to_python_value(lv)": _read_models,
}
NEEDS = (
    *_HOOKS,
    _BINDER,
    _MODEL_READER,
    *(f"def {ENGINE}:{name}" for name in ("_are_types_castable", "_walk_enum_fields", "get_underlying_type")),
    *(
        f"def {ENGINE}:TypeEngine.{name}"
        for name in ("get_transformer", "get_available_transformers", "to_literal_type")
    ),
    f"{ENGINE}:TypeTransformerFailedError",
)


def _leave_trace_inputs(need: str) -> None:
    if not unmet((need,)):
        replace_coroutine(need, functools.partial(_within, _is_trace_input))


def _check_frames() -> None:
    install_or_refuse(FRAMES_FEATURE, FRAMES_NEEDS, lambda: replace_coroutine(_FRAME_WRITER, _write_frame))


def install() -> None:
    for need, hook in _HOOKS.items():
        replace_coroutine(need, hook)
    replace(_BINDER, _checking_arguments)
    for need, wrap in _GUESSES.items():
        if not unmet((need,)):  # Not every version of the SDK guesses in this way.
            replace(need, wrap)
    if "by_name" in inspect.signature(import_module("pydantic").BaseModel.model_validate).parameters:  # since 2.11
        replace(_MODEL_READER, _reading_names)
    if not unmet((_MODEL_IN_WRAPPER,)):  # Without this repair, the check refuses such a value.
        replace(_MODEL_IN_WRAPPER, _keeping_aliases)
    if not unmet((_WRAPPER_READER,)):
        replace_coroutine(_WRAPPER_READER, _read_models)
    if _FRAMES in sys.modules or find_spec(_FRAMES):
        after_import(_FRAMES, _check_frames)
    else:  # The SDK has moved its encoders, so that import would never come.
        _check_frames()
    for module, controller in _TRACE_INPUTS.items():
        after_import(module, functools.partial(_leave_trace_inputs, f"async {module}:{controller}.get_action_outputs"))


if __name__ == "__main__":
    mask_output()
    install_bucket_proxy()
    install_or_refuse(OBJECTS, OBJECT_NEEDS, install_objects)
    install_or_refuse(FEATURE, NEEDS, install)
    del sys.argv[0]
    import_module("flyte._bin.runtime").main()
