"""A replica's port admits only the server's user. Where that cannot be, a protected app is refused if others exist."""

import os
import subprocess

import pytest
from local_support import HELLO, phase, revision

from wingbeat.machine.system import accounts, socket_owners


@pytest.mark.skipif(os.geteuid() != 0, reason="acting as a second user needs root")
async def test_another_user_gets_no_response_from_a_replica(house):
    async with house.open() as backend:
        await backend.apply(revision())
        await house.ready()
        (port,) = house.plane.ports(HELLO)
        command = ["bash", "-c", f"exec 3<>/dev/tcp/127.0.0.1/{port}; printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3"]
        responses = [subprocess.run(command, user=user, cwd="/", capture_output=True).stdout for user in ("nobody", 0)]
        assert [b"hello" in each for each in responses] == [False, True]


@pytest.mark.parametrize(
    ("others", "fields", "runs"),
    [
        (["bob"], {"requires_auth": True}, False),
        (["bob"], {"public": False}, False),
        ([], {"requires_auth": True}, True),
        (["bob"], {}, True),
    ],
)
async def test_an_open_port_is_refused_only_if_it_exposes_a_protected_app(house, monkeypatch, others, fields, runs):
    monkeypatch.setattr(socket_owners, "can_tell", lambda: False)
    monkeypatch.setattr(accounts, "other_users", lambda: others)
    async with house.open() as backend:
        await backend.apply(revision(**fields))
        seen = await house.seen(lambda seen: phase(seen, 1) in ("ready", "failed"))
    if runs:
        assert phase(seen, 1) == "ready"
    else:
        assert seen.revisions[0].reason == "PortNotIsolated"
        assert all(word in seen.revisions[0].message for word in ("bob", "requires_auth=False", "apps_open_ports"))
