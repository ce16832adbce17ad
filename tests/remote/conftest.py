import pytest
from tests.conformance.conftest import Server


@pytest.fixture(
    scope="module",
    params=["--no-auth", pytest.param("--auth", marks=[pytest.mark.slow, pytest.mark.needs("bubblewrap")])],
)
def served(request, tmp_path_factory, starts_processes):
    """A server and a client's configuration. With `--auth`, the client uses TLS and cannot see the data folder."""
    root = tmp_path_factory.mktemp("served")
    server = Server(root / "data", root / "home", request.param)
    server.up()
    config = server.data / "flyte.yaml"
    if request.param == "--auth":
        server._log_in()
        server.isolate_clients()
        config = server.home / "runner" / "config.yaml"
    yield server, config
    server.stop()
