"""Where the tests get the operators' CRDs and Knative's releases from."""

import dataclasses
import gzip
import hashlib
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import knative_server
import operator_definitions
import pytest
from published_manifests import Manifest
from tool_cache import NOT_RUN, CannotBuild

SETTING = "WINGBEAT_TEST_MANIFESTS"
CONTENT = b"# licence\n---\nkind: Nest\n---\n---\nkind: Egg\n"


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Serves its `content` behind a redirect, as release assets are served. None is a 404."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            server.requests += 1
            if self.path != "/asset":
                self.send_response(302)
                self.send_header("location", "/asset")
                self.end_headers()
            elif server.content is None:
                self.send_error(404)
            else:
                self.send_response(200)
                self.send_header("content-length", str(len(server.content) + server.missing_bytes))
                self.end_headers()
                self.wfile.write(server.content)

    monkeypatch.setenv("WINGBEAT_KUBERNETES_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.content, server.missing_bytes, server.requests = CONTENT, 0, 0
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def manifest(host):
    return Manifest(SETTING, "nests-1.yaml", f"http://127.0.0.1:{host.server_port}/v1/nests.yaml", sha256=None)


@pytest.mark.parametrize("sha256", [None, hashlib.sha256(CONTENT).hexdigest()])
def test_a_manifest_is_downloaded_once(host, manifest, sha256):
    manifest = dataclasses.replace(manifest, sha256=sha256)
    assert manifest.objects("Nest", "Egg") == [{"kind": "Nest"}, {"kind": "Egg"}]
    host.content = None
    assert manifest.objects("Egg") == [{"kind": "Egg"}]


def test_a_download_with_another_checksum_is_refused(manifest):
    with pytest.raises(CannotBuild, match="checksum"):
        dataclasses.replace(manifest, sha256=hashlib.sha256(b"other").hexdigest()).locate()


@pytest.mark.parametrize(
    ("content", "missing_bytes"),
    [(None, 0), (CONTENT, 9), (b"", 0), (b"<html>Log in</html>", 0), (b"{", 0)],
    ids=["missing", "truncated", "empty", "web page", "not YAML"],
)
def test_a_bad_download_names_the_setting_and_is_not_cached(host, manifest, content, missing_bytes):
    host.content, host.missing_bytes = content, missing_bytes
    with pytest.raises(CannotBuild, match=f"set {SETTING}"):
        manifest.locate()
    host.content, host.missing_bytes = CONTENT, 0
    assert manifest.locate().read_bytes() == CONTENT


@pytest.mark.parametrize(("suffix", "pack"), [("", bytes), (".gz", gzip.compress)])
def test_with_a_folder_nothing_is_downloaded(host, manifest, tmp_path, monkeypatch, suffix, pack):
    monkeypatch.setenv(SETTING, str(tmp_path))
    with pytest.raises(CannotBuild, match=r"has no nests-1\.yaml"):
        manifest.locate()
    (tmp_path / f"nests-1.yaml{suffix}").write_bytes(pack(b"kind: Local\n"))
    assert manifest.objects("Local") == [{"kind": "Local"}]
    assert host.requests == 0


def test_the_scripts_cannot_run_without_their_manifests(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv(operator_definitions.SETTING, str(tmp_path))
    monkeypatch.setenv(knative_server.SETTING, str(tmp_path))
    monkeypatch.setattr(knative_server, "build", lambda programs: tmp_path)
    assert operator_definitions.main() == NOT_RUN
    assert operator_definitions.SETTING in capsys.readouterr().out.splitlines()[-1]
    assert knative_server.main(["build"]) == NOT_RUN
    assert knative_server.SETTING in capsys.readouterr().out.splitlines()[-1]


@pytest.mark.parametrize(
    ("module", "version"),
    [("serving", knative_server.SERVING_VERSION), ("net-kourier", knative_server.KOURIER_VERSION)],
)
def test_knatives_manifests_and_programs_are_of_one_release(module, version):
    required = re.search(rf"knative\.dev/{module} v0\.(\d+)\.(\d+)\s", (knative_server.MODULE / "go.mod").read_text())
    assert version == f"1.{int(required[1]) - 27}.{required[2]}"  # Release 1.0 is module version 0.27.
