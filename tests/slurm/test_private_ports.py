"""Other users of the cluster do not reach a job's ports, and a job reaches the server over TLS alone."""

import pytest
from tests.support.waiting import until

from .conftest import serving, started

API_PORT, DATA_PORT = 7981, 7982


@pytest.fixture(scope="module")
def server(cluster):
    with serving(cluster, port=API_PORT, data_port=DATA_PORT) as server:
        yield server


def test_only_the_owner_on_the_jobs_nodes_reaches_a_rank(server, cluster):
    run = server.start("ports", "heard", "--gate", f"{server.project}/heard")
    host, port = started(server, "heard").split(":")
    until(lambda: not cluster.shell("pgrep -u user1 -f ranks.py", "root@node2", check=False), 60, server.log_tail)
    for caller in ("user2@node1", "user2@node2", "user2@login", "user1@login", "user1@node1"):
        connect = f"exec 3<>/dev/tcp/{host}/{port}; printf {caller} >&3"
        cluster.shell(f"{connect}; setsid sleep 30 >/dev/null 2>&1 &", caller)
        if caller.startswith("user2"):
            cluster.shell(connect, caller)
    (server.home / "heard").touch()
    done = server.finish(run)
    assert done["outputs"] == [["rank 1", "user1@node1"]], done["root"]


def test_a_job_needs_neither_the_api_port_nor_the_data_port(server, cluster):
    rules = [f"dport {port} prohibit" for port in (API_PORT, DATA_PORT)]
    try:
        for node in ("node1", "node2"):
            cluster.shell("; ".join(f"ip rule add {rule}" for rule in rules), f"root@{node}")
            assert "denied" in cluster.shell(f"exec 3<>/dev/tcp/login/{API_PORT}", node, check=False)
        done = server.go("ports", "uses_the_server")
        assert done["outputs"] == [["42", "uploaded"]], done["root"]
    finally:
        for node in ("node1", "node2"):
            cluster.shell("; ".join(f"ip rule del {rule}" for rule in rules), f"root@{node}", check=False)
