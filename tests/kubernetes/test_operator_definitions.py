"""Where the tests get the operators' CRDs from."""

import gzip
import hashlib

import operator_definitions as crds
import pytest
from tool_cache import CannotBuild

FILE, CONTENT = "v1/nests.yaml", b"kind: CustomResourceDefinition\n"


@pytest.fixture(autouse=True)
def published(tmp_path, monkeypatch):
    (tmp_path / "v1").mkdir()
    (tmp_path / FILE).write_bytes(CONTENT)
    monkeypatch.setattr(crds, "RELEASES", tmp_path.as_uri())
    monkeypatch.setattr(crds, "FILES", {FILE: hashlib.sha256(CONTENT).hexdigest()})
    monkeypatch.setenv("WINGBEAT_KUBERNETES_CACHE", str(tmp_path / "cache"))
    monkeypatch.delenv(crds.SETTING, raising=False)
    return tmp_path / FILE


def test_a_release_file_is_downloaded_once(published):
    crds.locate(FILE)
    published.unlink()
    assert crds.read(crds.locate(FILE)) == {"kind": "CustomResourceDefinition"}


def test_a_changed_or_missing_release_file_is_refused(published):
    published.write_bytes(b"other")
    with pytest.raises(CannotBuild, match="checksum"):
        crds.locate(FILE)
    published.unlink()
    with pytest.raises(CannotBuild, match=f"set {crds.SETTING}"):
        crds.locate(FILE)


def test_with_a_folder_nothing_is_downloaded(tmp_path, monkeypatch):
    monkeypatch.setenv(crds.SETTING, str(tmp_path))
    with pytest.raises(CannotBuild, match=r"has no nests\.yaml"):
        crds.locate(FILE)
    (tmp_path / "nests.yaml.gz").write_bytes(gzip.compress(b"kind: Local\n"))
    assert crds.read(crds.locate(FILE)) == {"kind": "Local"}
