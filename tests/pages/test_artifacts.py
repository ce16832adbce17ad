"""The pages that `flyte create artifact` links to."""

from __future__ import annotations

from flyteidl2.artifact.artifact_service_pb2 import CreateArtifactRequest
from google.protobuf.json_format import ParseDict

from .conftest import Served

PAGE = "/v2/domain/development/project/default/artifacts"


async def publish(served: Served, version: str, name: str = "events", **spec: object) -> None:
    request = {
        "artifactId": {"name": {"project": "default", "domain": "development", "name": name}, "version": version},
        "spec": {"value": {"scalar": {"blob": {"uri": f"s3://bucket/{version}"}}}, "type": {"blob": {}}, **spec},
    }
    await served.artifacts.create_artifact(ParseDict(request, CreateArtifactRequest()), None)


async def test_the_card_of_a_version_is_shown_in_its_format_and_reaches_nothing(served: Served) -> None:
    for version, form in {"1": "html", "2": "md"}.items():
        uri = served.make.storage.join(f"card.{form}")
        await served.make.storage.put(uri, b"<b>sales</b>")
        await publish(served, version, info={"card": {"uri": uri, "format": form}})
    await publish(served, "3", info={"card": {"uri": "/etc/passwd", "format": "md"}})
    assert 'id="root"' in await served.page(f"{PAGE}/events")
    assert "Artifact other not found" in await served.page(f"{PAGE}/other", 404)
    page, text = [await served.http.get(f"{PAGE}/events/card?version={version}") for version in "12"]
    assert page.content == text.content == b"<b>sales</b>"
    assert [answer.headers["content-type"] for answer in (page, text)] == [
        "text/html; charset=utf-8",
        "text/plain; charset=utf-8",
    ]
    assert "connect-src 'none'" in page.headers["content-security-policy"]
    for version in "34":
        assert (await served.http.get(f"{PAGE}/events/card?version={version}")).status_code == 404
