import msgspec
import pytest
from flyteidl2.core.literals_pb2 import Literal

from wingbeat.uris import Rewriter


@pytest.mark.parametrize("text", ["{}", "{}/a", "local://{}/a", "--to={}/a", "cat '{0}/a' {0}/b"])
def test_a_prefix_is_replaced(text):
    assert Rewriter("/old", r"/n\1").text(text.format("/old")) == text.format(r"/n\1")


@pytest.mark.parametrize("text", ["/older/a", "/old.bak", "/other/old/a", "s3://bucket/old/a", "./old", "s3://old/a"])
def test_another_path_is_kept(text):
    assert Rewriter("/old", "/new").text(text) == text


def literal(uri, text):
    packed = msgspec.msgpack.encode({1: [{"uri": uri, "format": ""}], "path": text})
    scalars = [
        {"blob": {"uri": uri}},
        {"primitive": {"string_value": text}},
        {"binary": {"tag": "msgpack", "value": packed}},
    ]
    return Literal(map={"literals": {"k": Literal(collection={"literals": [{"scalar": each} for each in scalars]})}})


@pytest.mark.parametrize(("values_only", "text"), [(False, "/newer/b"), (True, "/old/b")])
def test_nested_values_are_rewritten(values_only, text):
    message = literal("/old/a", "/old/b")
    assert Rewriter("/old", "/newer", values_only=values_only).message(message)
    assert message == literal("/newer/a", text)
