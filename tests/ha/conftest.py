import pytest
from tests.kubernetes.kubelet import log_door
from tests.postgresql import Postgresql

from .replicas import Replicas, SimulatingNode, background


@pytest.fixture
def postgresql():
    with Postgresql() as server:
        yield server


@pytest.fixture
async def node(client, namespace, tmp_path):
    node = SimulatingNode(client, namespace, f"node-{namespace}")
    async with log_door(client, node, f"node-{namespace}", tmp_path / "node"), background(node.run()):
        yield node


@pytest.fixture
async def replicas(postgresql, kubeconfig, namespace, tmp_path):
    async with Replicas(tmp_path, database=postgresql.url(), kubeconfig=kubeconfig, namespace=namespace) as started:
        yield started
