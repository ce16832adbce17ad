"""The storage folder behaves like a bucket, and tasks are refused on an SDK where it would not."""

import pathlib
import shutil
import time
import venv

import flyte
import pytest


@pytest.mark.submits("buckets", "main")
def test_ordinary_code_gets_the_results_of_a_bucket(outcome):
    seen = outcome.outputs[0]
    first, second = seen.pop("counts")
    assert first.startswith("2 rows") and second == first, "the second call must be a cache hit"
    not_a_folder, missing = seen.pop("errors")
    assert "Not a directory" in not_a_folder and "/parts/none" in missing
    assert seen == {
        "links": ["/model.bin=weights"],
        "order": [str(n) for n in range(12)],
        "best": ["/model=2"],
        "parts": ["/a[1].txt=put", "/take#1=streamed", "/sub/child=from a child"],
        "forked": ["a", "b"],
        "seeded": ["first", "second"],
    }


@pytest.mark.submits("buckets", "interrupted", "--marker", "{folder}/marker")
def test_an_interrupted_write_leaves_the_previous_object_and_no_partial_file(outcome):
    assert outcome.outputs == [["whole", "whole", "/model=whole"]]
    storage, deadline = outcome.server.data / "storage", time.monotonic() + 60
    staged = (".incoming/projects/*/*", "**/.wingbeat-incoming/*") if outcome.server.sandboxed else (".incoming/*",)
    while any(path for pattern in staged for path in storage.glob(pattern)):
        assert time.monotonic() < deadline
        time.sleep(0.1)


def changed_sdk(folder, files, replacements):
    """The interpreter of an environment whose SDK has one name changed."""
    venv.create(folder, symlinks=True)
    (site,) = folder.glob("lib/*/site-packages")
    ours = pathlib.Path(flyte.__file__).parent
    shutil.copytree(ours, site / "flyte")
    (site / "rest.pth").write_text(f"{ours.parent}\n")
    for path in site.glob(f"flyte/{files}"):
        for old, new in replacements.items():
            if old in (text := path.read_text()):
                path.write_text(text.replace(old, new))
    return str(folder / "bin" / "python")


@pytest.mark.slow
def test_tasks_are_refused_when_the_storage_does_not_fit_the_sdk(start_server, tmp_path):
    renamed = {"get_protocol(": "_protocol(", "import get_protocol": "import get_protocol as _protocol"}
    server = start_server("--python", changed_sdk(tmp_path, "io/_dir.py", renamed))
    for task in ("plain", "reused"):
        root = server.go("unfit", task)["root"]
        assert (root["error"]["code"], root["attempts"]) == ("SdkIncompatible", 1)
        assert "storage folder" in root["error"]["message"] and "flyte.io._dir.get_protocol" in root["error"]["message"]


@pytest.mark.slow
def test_only_tasks_with_secrets_are_refused_when_masking_does_not_fit_the_sdk(start_server, tmp_path):
    server = start_server("--python", changed_sdk(tmp_path, "**/*.py", {"upload_error": "store_error"}))
    server.flyte("create", "secret", "unfit", "--value", "a long enough value")
    assert server.go("unfit", "plain")["outputs"] == [1]
    error = server.go("unfit", "secretive")["root"]["error"]
    assert error["code"] == "SdkIncompatible" and "secret masking" in error["message"]
