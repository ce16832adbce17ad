"""Remembered hashes and schemas equal those that the SDK computes."""

import dataclasses
import inspect

import pydantic
import pytest
from flyte._cache.cache import VersionParameters
from flyte._cache.policy_function_body import FunctionBodyPolicy
from flyte.models import ActionID
from flyte.types import TypeEngine
from flyte.types._type_engine import DataclassTransformer, PydanticTransformer

from wingbeat.sdk.runtime import call_specs


@pytest.fixture
def install(monkeypatch):
    """The SDK is restored after the test."""
    monkeypatch.setattr(FunctionBodyPolicy, "get_version", inspect.unwrap(FunctionBodyPolicy.get_version))
    for each in (DataclassTransformer, PydanticTransformer):
        monkeypatch.setattr(each, "get_literal_type", inspect.unwrap(each.get_literal_type))
    monkeypatch.setattr(TypeEngine, "get_transformer", vars(TypeEngine)["get_transformer"])
    monkeypatch.setattr(TypeEngine, "_REGISTRY", dict(TypeEngine._REGISTRY))
    monkeypatch.setattr(ActionID, "__rich_repr__", ActionID.__rich_repr__)
    return call_specs.install


def scaled(value, factor=2):
    return value * factor


def nested():
    def scaled(value, factor=3):
        return value * factor

    return scaled


def versions():
    functions = (scaled, nested(), nested(), None)
    return [FunctionBodyPolicy().get_version(salt, VersionParameters(func=x)) for x in functions for salt in ("", "a")]


def test_a_source_is_read_once_for_each_function_and_salt(install, monkeypatch):
    expected, read, getsource = versions(), [], inspect.getsource
    install()
    monkeypatch.setattr(inspect, "getsource", lambda function: read.append(function) or getsource(function))
    assert versions() == versions() == expected and len(set(expected)) == 5
    assert len(read) == 4


def test_classes_of_one_name_keep_their_schemas_whatever_a_caller_does_to_one(install):
    classes = [dataclasses.make_dataclass("Row", [("value", kind)]) for kind in (int, str)]
    classes += [pydantic.create_model("Row", value=(kind, ...)) for kind in (int, str)]
    expected = list(map(TypeEngine.to_literal_type, classes))
    install()
    for each in classes:
        TypeEngine.to_literal_type(each).metadata.Clear()
    assert list(map(TypeEngine.to_literal_type, classes)) == expected


def test_a_transformer_that_is_registered_or_replaced_later_is_used(install):
    install()
    kind = dataclasses.make_dataclass("Point", ["x"])
    assert isinstance(TypeEngine.get_transformer(kind), DataclassTransformer)
    for other in (TypeEngine.get_transformer(str), TypeEngine.get_transformer(int)):
        TypeEngine.register_additional_type(other, kind, override=True)
        assert TypeEngine.get_transformer(kind) is other


def test_an_id_is_formatted_as_by_the_sdk(install):
    ids = [ActionID(name="a0"), ActionID(name="a1", run_name="r'1", project="p", domain="d", org="o")]
    expected = list(map(repr, ids))
    install()
    assert list(map(repr, ids)) == expected
