from datetime import UTC, datetime

import msgspec
import pytest
from flyteidl2.core.literals_pb2 import Literal

from wingbeat.sdk.client.uris import Rewriter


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


def test_other_msgpack_values_survive_a_rewrite():
    def packed(uri):
        others = [b"/old/bytes", msgspec.msgpack.Ext(5, b"/old"), datetime(2026, 1, 2, tzinfo=UTC), 0.1, 2**63, None]
        return msgspec.msgpack.encode({(1, (2, 3)): others, 4: [[uri]]})

    assert Rewriter("/old", "/new").msgpack(packed("/old/a")) == packed("/new/a")


@pytest.mark.parametrize(
    "data", [b"\xa9/old", b"\xa4/old!", b"\xc1/old", b"\xa5/old\xff", b"\x91" * 5000 + b"\xa4/old"]
)
def test_invalid_msgpack_is_kept(data):
    assert Rewriter("/old", "/new").msgpack(data) == data
