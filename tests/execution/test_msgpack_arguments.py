"""Msgpack inputs in a container's command line."""

import msgpack
import pytest
from flyteidl2.core.literals_pb2 import Binary, Literal, Scalar

from wingbeat.execution.arguments import literal_text


def text(value: object, *, single: bool = False) -> str:
    data = msgpack.packb(value, use_single_float=single)
    return literal_text(Literal(scalar=Scalar(binary=Binary(tag="msgpack", value=data))))


@pytest.mark.parametrize("number", ["0.1", "-3.14", "1e-45", "3.4028235e+38", "1.2621775e-29", "-0", "+Inf", "NaN"])
def test_a_32_bit_float_has_its_shortest_form(number: str) -> None:
    assert text(float(number), single=True) == number
    assert text({"a": [float(number)]}, single=True) == f"map[a:[{number}]]"


def test_a_double_keeps_its_digits() -> None:
    assert text([0.10000000149011612]) == "[0.10000000149011612]"


def test_map_keys_are_sorted_by_value() -> None:
    assert text({10: 1, 9: 2}) == "map[9:2 10:1]"
    assert text({"a b": 1, "a": 2}) == "map[a:2 a b:1]"
