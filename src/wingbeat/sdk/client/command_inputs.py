"""Reads the inputs of `flyte run`, `flyte rerun` and `wingbeat run` by their declared types.

The SDK still defines the options. Their text passes through Click unread, and is converted in one step before the
command runs, so that a refusal names the wrong fields of all inputs.
"""

from __future__ import annotations

import functools
import json
import os
import re
import typing
import warnings
from collections.abc import Callable
from typing import Any, NamedTuple

import click
from click.core import ParameterSource
from flyteidl2.core.interface_pb2 import Variable
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.types_pb2 import LiteralType

from ..inputs.conversion import Problem, Refused, convert
from ..inputs.defaults import PLAN_KEY, Plan, over_default, over_stored_default
from ..inputs.documents import Word
from ..inputs.edits import show_literal
from ..inputs.finite import with_finite_schemas
from ..inputs.literal_types import literal_shape, stored_shape
from ..inputs.python_types import PythonShapes
from ..inputs.scalars import Clock
from ..inputs.shapes import Record, Scalar, Shape, Union, Untyped
from ..needs import replace, replace_coroutine
from .protocol import SCHEME

_OBJECT = re.compile(r"[A-Za-z_][\w.]*:[A-Za-z_]\w*")
"""MODULE:NAME, by which the SDK finds the value of a pickled input."""


class _Unread(click.ParamType):  # type: ignore[type-arg]
    """The type of an input's option. It looks like the SDK's in `--help`, and leaves the text as it is."""

    def __init__(self, sdk_type: Any, literal_type: LiteralType, python_type: Any, default: Any) -> None:
        self.name = sdk_type.name
        self.sdk_type = sdk_type
        self.literal_type = literal_type
        self.python_type = python_type
        self.default = default

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str | None:
        return self.sdk_type.get_metavar(param, ctx)  # type: ignore[no-any-return]

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value


class _Deployed(NamedTuple):
    """What the server knows of a task's inputs. The Python types that the SDK derives from it lose unions and times."""

    types: dict[str, LiteralType]
    defaults: dict[str, Literal]
    plans: dict[str, Plan]


class _Converted(NamedTuple):
    literal: Literal


def install() -> None:
    from flyte.cli import _rerun, _run

    for module in ("flyte.cli._params", "flyte.cli._run"):
        replace(f"{module}:to_click_option", _leaving_text_unread)
    replace_coroutine("flyte.types._type_engine:TypeEngine.dict_to_literal_map", _passing_literals)
    replace("flyte.types._type_engine:TypeEngine.guess_python_type", _with_finite_schema)
    _convert_before_invoking(_run.RunTaskCommand, lambda command: None)
    _convert_before_invoking(_run.RunRemoteTaskCommand, _of_deployed_task)
    if hasattr(_rerun, "RerunCommand"):  # In older SDKs, a rerun takes no inputs.
        _convert_before_invoking(_rerun.RerunCommand, _of_earlier_run)


def _leaving_text_unread(to_click_option: Callable[..., click.Option]) -> Callable[..., click.Option]:
    @functools.wraps(to_click_option)
    def option_for(input_name: str, literal_var: Variable, python_type: Any, default_val: Any) -> click.Option:
        with warnings.catch_warnings():  # A class that the SDK makes from a schema has floats as defaults of integers.
            warnings.filterwarnings("ignore", "Pydantic serializer warnings")
            option = to_click_option(input_name, with_finite_schemas(literal_var), python_type, default_val)
        if not option.is_flag:
            option.type = _Unread(option.type, literal_var.type, python_type, default_val)
            option.callback = None
        return option

    return option_for


def _with_finite_schema(guess: Callable[[LiteralType], Any]) -> Callable[[LiteralType], Any]:
    @functools.wraps(guess)
    def guess_python_type(flyte_type: LiteralType) -> Any:
        return guess(with_finite_schemas(flyte_type))

    return guess_python_type


async def _passing_literals(to_map: Callable[..., Any], d: dict[str, Any], type_hints: Any = None) -> Any:
    converted = await to_map({name: each for name, each in d.items() if not isinstance(each, _Converted)}, type_hints)
    for name, each in d.items():
        if isinstance(each, _Converted):
            converted.literals[name].CopyFrom(each.literal)
    return converted


def _options(command: Any) -> dict[str, _Unread]:
    return {each.name: each.type for each in command.params if isinstance(each.type, _Unread)}


def _of_deployed_task(command: Any) -> _Deployed:
    import flyte.remote

    spec = flyte.remote.Task.get(command.task_name, version=command.version, auto_version="latest").fetch().pb2.spec
    types = {each.key: each.value.type for each in spec.task_template.interface.inputs.variables}
    parameters = {each.name: each.parameter for each in spec.default_inputs}
    defaults = {name: each.default for name, each in parameters.items() if each.HasField("default")}
    notes = {name: each.var.type.annotation.annotations for name, each in parameters.items()}
    plans = {name: json.loads(str(each[PLAN_KEY])) for name, each in notes.items() if PLAN_KEY in each}
    return _Deployed(types, defaults, plans)


def _of_earlier_run(command: Any) -> _Deployed:
    return _Deployed({name: option.literal_type for name, option in _options(command).items()}, {}, {})


def _convert_before_invoking(kind: Any, describe: Callable[[Any], _Deployed | None]) -> None:
    original = kind.invoke

    def invoke(self: Any, ctx: click.Context) -> Any:
        if options := _options(self):
            _convert_all(ctx, options, describe(self))
        return original(self, ctx)

    kind.invoke = invoke


def _convert_all(ctx: click.Context, options: dict[str, _Unread], deployed: _Deployed | None) -> None:
    problems: list[Problem] = []
    for name, option in options.items():
        if ctx.get_parameter_source(name) is not ParameterSource.DEFAULT:
            try:
                ctx.params[name] = _convert_one(ctx, name, option, deployed)
            except Refused as refused:
                problems += [Problem((name, *path), predicate) for path, predicate in refused.problems]
        elif deployed and name in deployed.defaults:
            ctx.params[name] = _Converted(deployed.defaults[name])
        else:
            ctx.params[name] = option.default
    if problems:
        raise click.UsageError("\n\n".join(["Correct these inputs:", *map(str, problems)]), ctx)


def _convert_one(ctx: click.Context, name: str, option: _Unread, deployed: _Deployed | None) -> Any:
    word = Word(ctx.params[name])
    if deployed and "PythonPickle" not in str(type := deployed.types[name]):
        shape = literal_shape(type, functools.partial(_locate, ctx))
        default, plan = deployed.defaults.get(name), deployed.plans.get(name, {})
        node = word if default is None else over_stored_default(word, shape, show_literal(default, type), plan)
        return _Converted(convert(node, shape, Clock()))
    shape = PythonShapes(functools.partial(_stored, ctx)).of(option.python_type)
    variants = shape.variants if isinstance(shape, Union) else (shape,)
    is_pickled = "PythonPickle" in str(option.literal_type)
    names_object = is_pickled and _OBJECT.fullmatch(word.text)
    if is_pickled and isinstance(shape, Untyped) and not names_object:
        return word.text  # The SDK means to do the same, but fails while it logs that.
    if names_object or any(isinstance(each, Untyped) for each in variants):  # Only the SDK knows this type.
        return option.sdk_type.convert(word.text, None, ctx)
    return convert(over_default(word, shape, option.default), shape, Clock())


def _from_location(ctx: click.Context, text: str, kind: str) -> Any:
    """A `File`, `Dir` or `DataFrame`. The SDK uploads a local one."""
    from flyte.cli._params import DirParamType, FileParamType, StructuredDatasetParamType

    reader = {"File": FileParamType, "Dir": DirParamType, "DataFrame": StructuredDatasetParamType}[kind]
    try:
        stored = reader().convert(text, None, ctx)
    except click.BadParameter:
        raise ValueError(f"{text!r:.200} is neither a URI nor the path of a {kind}") from None
    if kind == "DataFrame" and stored.uri.startswith("/") and not os.path.exists(stored.uri):  # noqa: PTH110 (it never raises)
        # It was uploaded to a folder that this client cannot see. The SDK would try to upload that path again.
        stored.uri = SCHEME + stored.uri
    return stored


def _locate(ctx: click.Context, text: str, kind: str) -> dict[str, Any]:
    stored = _from_location(ctx, text, kind)
    return {"uri": stored.uri if kind == "DataFrame" else stored.path, "format": stored.format, "hash": stored.hash}


def _stored(ctx: click.Context, declared: Any) -> Shape | None:
    from flyte.io import DataFrame, Dir, File
    from flyte.io.extend import DataFrameTransformerEngine

    cls = typing.get_origin(declared) or declared
    kind = next((each for each in (File, Dir, DataFrame) if issubclass(cls, each)), None)
    if kind is None and cls not in DataFrameTransformerEngine.DECODERS:
        return None
    stored: Any = kind or DataFrame

    def build(values: dict[str, Any]) -> Any:
        given = {name: value for name, value in values.items() if value is not None}
        if stored is DataFrame:
            return DataFrame.from_existing_remote(given["uri"], format=given.get("format"), hash=given.get("hash"))
        return stored(path=given.pop("uri"), **given)

    name = stored.__name__
    return stored_shape(Record(name, build=build), lambda text: _from_location(ctx, text, name), Scalar("str"))
