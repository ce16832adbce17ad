"""The client's speed patches give the SDK's own results."""

import inspect
import os
import subprocess
import sys
from datetime import datetime
from ipaddress import ip_address
from types import ModuleType

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from flyte._code_bundle import _utils

from wingbeat.sdk import internals
from wingbeat.sdk.client import plugin, speedups


@pytest.fixture
def unpatched_bundler(monkeypatch):
    for name in ("list_imported_modules_as_files", "_file_is_in_directory"):
        monkeypatch.setattr(_utils, name, inspect.unwrap(getattr(_utils, name)))


def module_at(path) -> ModuleType:
    module = ModuleType("module")
    module.__file__ = str(path)
    return module


def test_the_bundler_lists_the_same_files_with_symbolic_links(tmp_path, monkeypatch, unpatched_bundler):
    for name in ("project/a.py", "project/sub/b.py", "project2/c.py", "outside/deep/d.py", "outside/a.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    links = {
        "alias": "project",
        "project/in.py": "sub/b.py",
        "project/out.py": "../outside/a.py",
        "project/shared": "../outside/deep",
        "project/installed.py": inspect.__file__,
        "project/broken.py": "nowhere",
        "outside/back.py": "../alias/in.py",
    }
    for name, target in links.items():
        (tmp_path / name).symlink_to(target)
    monkeypatch.chdir(tmp_path)
    names = [*links, "project/a.py", "alias/sub/b.py", "project2/c.py", "project/shared/d.py", "project/shared/../a.py"]
    names += ["./project//a.py", "project/absent/../a.py", "project/a.py/inside.py", ""]
    modules = [module_at(path) for name in names for path in (name, f"{tmp_path}/{name}")] + [pytest, inspect, sys]
    roots = ["project", "alias/", ".", "/", f"{tmp_path}/alias", f"/{tmp_path}/outside", "project/shared/.."]

    def listings() -> list[list[str]]:
        found = []
        for target in ("project", "outside"):  # A link that changes between two listings
            (tmp_path / "alias").unlink()
            (tmp_path / "alias").symlink_to(target)
            found += [sorted(_utils.list_imported_modules_as_files(root, modules)) for root in roots]
        return found

    expected = listings()
    assert "outside/back.py" in expected[0] and "project/out.py" not in expected[0]
    speedups.resolve_folders_once()
    assert listings() == expected


def test_a_patch_that_does_not_fit_is_skipped_silently(monkeypatch, caplog, unpatched_bundler):
    def changed(file, directory, follow_links):
        raise NotImplementedError

    monkeypatch.setattr(_utils, "_file_is_in_directory", changed)
    monkeypatch.setattr(internals, "installed", set)
    plugin._speed_up(_utils.__name__, "client bundling speed", speedups.resolve_folders_once)
    assert _utils._file_is_in_directory is changed and not caplog.records


@pytest.mark.parametrize(
    ("url", "proxy", "expected"),
    [
        ("http://127.0.0.1:8090/upload", "", True),
        ("https://127.0.0.1:8090", "", False),
        ("http://wingbeat.example:8090", "", False),
        ("http://localhost:8090", "https://proxy.example", False),
    ],
)
def test_only_plain_http_to_this_machine_goes_without_certificates(monkeypatch, url, proxy, expected):
    monkeypatch.setattr(speedups.os, "environ", {"HTTP_PROXY": proxy})
    assert speedups.needs_no_tls(url) is expected


PLAIN_CLIENT = """
import asyncio, http.server, ssl, sys, threading
import flyte, flyte._sentry, wingbeat.machine.system.host
from flyte._initialize import get_client
from wingbeat.sdk.client.filesystem import _client_for

bucket = http.server.HTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("cert.pem", "key.pem")
bucket.socket = tls.wrap_socket(bucket.socket, server_side=True)
threading.Thread(target=bucket.serve_forever, daemon=True).start()
url = f"https://127.0.0.1:{bucket.server_port}/"

async def status(client):
    try:
        return (await client.get(url)).status
    except Exception:
        return "untrusted"

flyte.init(endpoint=url.replace("https", "http"), insecure=True)
flyte._sentry.count("runs")
print(asyncio.run(status(get_client().session_config.http_client)), asyncio.run(status(_client_for(url))))
assert not sys.modules.keys() & {"sentry_sdk", "wingbeat.machine.local"}
"""


def write_certificate(folder) -> None:
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=bucket")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, datetime(2020, 1, 1), datetime(2120, 1, 1))
    address = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    certificate = builder.add_extension(address, critical=False).sign(key, hashes.SHA256())
    (folder / "cert.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
    (folder / "key.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


@pytest.mark.usefixtures("starts_processes")
def test_a_plain_session_skips_unused_work_and_still_reads_from_a_bucket_with_tls(tmp_path):
    write_certificate(tmp_path)
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "DO_NOT_TRACK": "1", "SSL_CERT_FILE": "cert.pem"}
    done = subprocess.run([sys.executable, "-c", PLAIN_CLIENT], cwd=tmp_path, env=env, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "untrusted 200\n"), done.stderr
