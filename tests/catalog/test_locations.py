"""Which declared types can hold the location of a file. The server reads the values of only those."""

import dataclasses
import datetime as dt
import enum
from typing import Any

import pydantic
import pytest
from flyte.io import DataFrame, Dir, File
from flyte.types import TypeEngine
from flyteidl2.core.interface_pb2 import TypedInterface

from wingbeat.catalog.locations import may_name_data


class Colour(enum.Enum):
    RED = "red"


class OpenModel(pydantic.BaseModel):
    number: int


def record(kind, name="value"):
    return dataclasses.make_dataclass("Record", [("number", int), (name, kind)])


def may_name(kind):
    variable = {"key": "o0", "value": {"type": TypeEngine.to_literal_type(kind)}}
    return may_name_data(TypedInterface(outputs={"variables": [variable]}))


PLAIN = [str, float | None, list[str], tuple[int, str], dict[str, int], Colour, dt.datetime, list[record(str)]]
LOCATED = [File, Dir, DataFrame, File | None, list[File], tuple[int, Dir], dict[str, File], list[record(File)]]
UNKNOWN = [Any, dict, list, dict[str, str], dict[str, Any], record(str, "path"), record(str | None, "uri")]


@pytest.mark.parametrize("kind", PLAIN, ids=str)
def test_a_dataclass_of_plain_values_names_no_data(kind):
    assert not may_name(record(kind))
    assert not may_name(list[record(kind)])


@pytest.mark.parametrize("kind", [*LOCATED, *UNKNOWN], ids=str)
def test_any_other_dataclass_may(kind):
    assert may_name(record(kind))


@pytest.mark.parametrize("kind", [dict, dict[int, str], OpenModel, record(str, "path")], ids=str)
def test_so_may_a_structure_without_a_closed_schema(kind):
    assert may_name(kind)
