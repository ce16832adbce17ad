"""Knative resolves a tag at its registry, so the guard gets the digest that the server's own pod runs."""

from types import SimpleNamespace

import pytest

from wingbeat.server.kubernetes.cluster_apps import guard_image

pytestmark = pytest.mark.kubernetes

DIGEST = "sha256:" + "0" * 64


@pytest.mark.parametrize(
    ("image", "reported", "expected"),
    [
        ("registry:5000/wingbeat:1", f"registry:5000/wingbeat@{DIGEST}", f"registry:5000/wingbeat@{DIGEST}"),
        ("team/wingbeat", f"docker.io/team/wingbeat@{DIGEST}", f"team/wingbeat@{DIGEST}"),
        ("wingbeat:loaded", DIGEST, "wingbeat:loaded"),
        ("registry:5000/wingbeat:1", f"mirror/wingbeat@{DIGEST}", "registry:5000/wingbeat:1"),
    ],
)
async def test_an_image_that_was_pulled_is_named_by_its_digest(cluster, monkeypatch, image, reported, expected):
    await cluster.create(image=image)
    status = {"name": "r1-a0-0", "image": image, "imageID": reported, "ready": False, "restartCount": 0}
    await cluster.report("r1-a0-0", containerStatuses=[status])
    monkeypatch.setenv("POD_NAME", "r1-a0-0")
    for given, found in ((image, expected), ("another:1", "another:1")):
        settings = SimpleNamespace(apps_guard_image=given, namespace=cluster.namespace)
        assert await guard_image(cluster.own, settings) == found
