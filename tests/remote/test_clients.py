"""The real SDK, in namespaces without the data folder."""

import sys
import sysconfig
from pathlib import Path

import httpx
import pytest
from tests.conformance.conftest import start_server  # noqa: F401

EXCHANGE = Path(__file__).with_name("programs") / "exchange.py"
pytestmark = [pytest.mark.client, pytest.mark.timeout(300)]


@pytest.mark.needs("bubblewrap")
@pytest.mark.parametrize(
    ("option", "plugin"),
    [
        ("--no-auth", True),
        pytest.param("--client-data=server", False, marks=pytest.mark.slow),
        pytest.param("--auth", True, marks=pytest.mark.slow),
        pytest.param("--auth", False, marks=pytest.mark.slow),
    ],
)
def test_values_are_sent_and_either_open_or_raise(start_server, tmp_path, option, plugin):  # noqa: F811
    server = start_server(option)
    config = server.data / "flyte.yaml"
    if option == "--auth":
        server._log_in()
        config = server.home / "runner" / "config.yaml"
    server.isolate_clients(*(() if plugin else Path(sysconfig.get_path("purelib")).glob("wingbeat-*.dist-info")))
    arguments = () if plugin else ("--without-plugin",)
    assert (
        "all checked"
        in server.run(sys.executable, EXCHANGE, config, *arguments, cwd=tmp_path, TMPDIR=str(tmp_path)).out
    )


@pytest.mark.parametrize(
    ("option", "proxied"), [("--client-data=auto", "wingbeat:///"), ("--client-data=paths", "/"), ("--storage={}", "/")]
)
def test_a_proxied_client_is_remote_unless_paths_are_asked_for(start_server, tmp_path, option, proxied):  # noqa: F811
    server = start_server(option.format(tmp_path))
    url = f"http://127.0.0.1:{server.options[1]}/flyteidl2.dataproxy.DataProxyService/CreateUploadLocation"
    request = {"project": "default", "domain": "development", "filenameRoot": "frame", "filename": "0"}
    for headers, prefix in (({}, "/"), ({"x-forwarded-for": "192.0.2.1"}, proxied)):
        assert httpx.post(url, json=request, headers=headers).json()["nativeUrl"].startswith(prefix)
