"""The client's address behind proxies, which throttling and the audit log use."""

import pytest

from wingbeat.server.access.connection import read_client


def address(*headers, **how):
    forwarded = [(b"x-forwarded-for", each.encode()) for each in headers]
    return read_client({"path": "/", "client": ("10.0.0.9", 1), "headers": forwarded}, **how).credentials.address


@pytest.mark.parametrize(
    ("headers", "hops", "expected"),
    [
        (["203.0.113.7"], 1, "203.0.113.7"),
        (["forged, 203.0.113.7:51234"], 1, "203.0.113.7"),
        (["[2001:db8::7]:51234"], 1, "2001:db8::7"),
        (["2001:db8::7"], 1, "2001:db8::7"),
        (["forged,203.0.113.7,198.51.100.1"], 2, "203.0.113.7"),
        (["forged", "203.0.113.7", "198.51.100.1"], 2, "203.0.113.7"),
        (["203.0.113.7"], 2, "203.0.113.7"),
        ([], 2, "10.0.0.9"),
    ],
)
def test_the_address_is_the_one_that_the_first_trusted_proxy_saw(headers, hops, expected):
    assert address(*headers, behind_proxy=True, proxy_hops=hops) == expected


def test_the_header_is_ignored_without_a_proxy():
    assert address("203.0.113.7", behind_proxy=False) == "10.0.0.9"
