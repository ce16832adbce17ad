"""What a lock file records of a package."""

from __future__ import annotations

import json

import pytest
from images_support import record

from wingbeat.images import packages, pinning, wheels

GIT = {"vcs_info": {"vcs": "git", "commit_id": "0a1b"}}


def package(files=None, tag="py3-none-any", **origin):
    texts = {
        "RECORD": record(files or {}),
        "WHEEL": f"Tag: {tag}\n",
        "direct_url.json": json.dumps(origin) * bool(origin),
    }
    wheel = wheels.parse("site-packages/Wren_Song-1.0.dist-info/", texts)
    return packages.of_wheel(wheel, lambda text: text.replace("moss", "***"))


@pytest.mark.parametrize(
    ("origin", "source"),
    [
        ({"url": "https://me:key@example.com/wren?token=key", **GIT}, "git+https://example.com/wren@0a1b"),
        ({"url": "https://key@example.com/moss/wren", **GIT}, "git+https://example.com/***/wren@0a1b"),
        (
            {"url": "ssh://git:key@example.com/w", "subdirectory": "x", **GIT},
            "git+ssh://git@example.com/w@0a1b#subdirectory=x",
        ),
        ({"url": "https://example.com/key/wren.whl", "archive_info": {}}, "url"),
        ({"url": "file:///src/wren", "dir_info": {}}, "local"),
        ({"url": 7}, "url"),
    ],
)
def test_a_source_has_no_credential(origin, source):
    assert package(**origin) == packages.Package("wren-song", "1.0", source)


@pytest.mark.parametrize(
    ("place", "tag", "counts"),
    [
        ("wren.py", "cp312-cp312-linux_x86_64", True),
        ("wren.so", "cp312-cp312-manylinux_2_28_x86_64", True),
        ("wren.so", "cp312-cp312-linux_x86_64", False),
        ("../../../bin/wren", "py3-none-any", False),
        ("Wren_Song-1.0.dist-info/INSTALLER", "py3-none-any", False),
    ],
)
def test_the_hash_covers_what_two_installations_of_a_release_share(place, tag, counts):
    first, second = (package({place: text}, tag) for text in "ab")
    assert bool(packages.differences([first], [second])) == counts


@pytest.mark.parametrize(
    ("text", "kept"), [("https://example.com/forge/zlib", True), ("https://example.com/t/key/zlib", False)]
)
def test_a_lock_file_of_pixi_is_kept_unless_it_has_a_token(tmp_path, text, kept):
    (tmp_path / "tree/opt").mkdir(parents=True)
    (tmp_path / "tree/opt/pixi.lock").write_text(text)
    assert pinning.tool_locks(tmp_path, ["tree/opt/pixi.lock"], str) == ({"/opt/pixi.lock": text} if kept else {})
