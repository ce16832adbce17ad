"""An unprivileged server and its client in two network namespaces, joined by a veth pair."""

import json

import pytest

from .conftest import PROGRAMS

SCRIPT = r"""
set -eu
mount -t tmpfs none /run
ip netns add client
ip link add server type veth peer name client netns client
ip address add 192.0.2.1/24 dev server && ip link set server up && ip link set lo up
ip -n client address add 192.0.2.2/24 dev client && ip -n client link set client up

echo 0 > /proc/sys/net/ipv4/ip_unprivileged_port_start
trap 'wingbeat stop' EXIT
unshare --map-user=1000 --map-group=1000 wingbeat up --detach --auth --isolation host --host 0.0.0.0 \
  --port 443 --public-url https://192.0.2.1
wingbeat users add member --folder ~/member
touch ~/go
ip netns exec client bash -euc '
  mount -t tmpfs none "$WINGBEAT_DATA_DIR"
  source ~/member/activate
  flyte run --follow --name remote inside.py main --folder ~ --data "$WINGBEAT_DATA_DIR"
  python -c "$WITH_API_KEY"
  wingbeat apps logs missing || true
'
"""
WITH_API_KEY = """
import pathlib, flyte, flyte.remote, httpx
folder = pathlib.Path.home() / "member"
flyte.init_from_api_key((folder / "api-key").read_text(), project="default", domain="development")
run = flyte.remote.Run.get("remote")
run.wait(quiet=True)
print("result:", run.outputs()[0])
print(httpx.get("http://192.0.2.1:443/", headers={"authorization": "Bearer " + (folder / "key").read_text()}).text)
"""


@pytest.mark.slow
@pytest.mark.needs("user namespaces")
def test_a_client_on_another_address_runs_over_tls_and_is_refused_without(own_team):
    team = own_team()
    variables = {"WINGBEAT_DATA_DIR": str(team.data), "WITH_API_KEY": WITH_API_KEY}
    said = team.run("unshare", "-Urnm", "bash", "-c", SCRIPT, cwd=PROGRAMS, **variables).flat
    assert "The database and keys are hidden from them, but not from image builds." in said
    assert "result: 42" in said
    assert "accepts credentials only over TLS" in said
    assert "'missing' not found" in said
    assert "secrets.key" not in json.loads((team.home / "report").read_text())["sees"]
