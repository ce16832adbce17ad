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


def us(**more: object) -> dict[str, object]:
    return {"partitions": {"value": {"region": {"staticValue": "us"}}}, **more}


async def test_a_project_lists_its_artifacts_with_how_many_versions_there_are(served: Served) -> None:
    assert "No artifacts in project default" in await served.page(PAGE)
    for version in "12":
        await publish(served, version, info={"description": "what was sold", "userMetadata": {"flyte.io/kind": "data"}})
    page = await served.page(PAGE)
    assert f'href="{PAGE}/events"' in page
    for text in ("2 versions", "what was sold", "data"):
        assert f">{text}<" in page


async def test_an_artifact_lists_its_versions_with_partition_and_origin(served: Served) -> None:
    run = {"project": "default", "domain": "development", "name": "r1"}
    day = {"value": {"timeValue": "2026-08-01T00:00:00Z"}}
    await publish(served, "1", **us(timePartition=day, source={"taskAction": {"action": {"run": run, "name": "a0"}}}))
    await publish(served, "<2>", **us())
    page = await served.page(f"{PAGE}/events")
    assert page.index("&lt;2&gt;") < page.index("date=2026-08-01, region=us")
    assert 'href="/v2/domain/development/project/default/runs/r1?i=a0"' in page
    assert "s3://bucket/1" in page
    assert "this version has: region" in page
    assert "Artifact others not found" in await served.page(f"{PAGE}/others", status=404)


async def test_versions_have_pages(served: Served) -> None:
    for number in range(51):
        await publish(served, f"v{number:02d}")
    assert "1 to 50 of 51" in await served.page(f"{PAGE}/events")
    second = await served.page(f"{PAGE}/events?from=50")
    assert ("v00" in second, "v01" in second) == (True, False)


async def test_the_card_of_a_version_is_shown_in_its_format_and_reaches_nothing(served: Served) -> None:
    for version, form in {"1": "html", "2": "md"}.items():
        uri = served.make.storage.join(f"card.{form}")
        await served.make.storage.put(uri, b"<b>sales</b>")
        await publish(served, version, info={"card": {"uri": uri, "format": form}})
    await publish(served, "3", info={"card": {"uri": "/etc/passwd", "format": "md"}})
    assert f'href="{PAGE}/events/card?version=1"' in await served.page(f"{PAGE}/events")
    page, text = [await served.http.get(f"{PAGE}/events/card?version={version}") for version in "12"]
    assert page.content == text.content == b"<b>sales</b>"
    assert [answer.headers["content-type"] for answer in (page, text)] == [
        "text/html; charset=utf-8",
        "text/plain; charset=utf-8",
    ]
    assert "connect-src 'none'" in page.headers["content-security-policy"]
    for version in "34":
        assert (await served.http.get(f"{PAGE}/events/card?version={version}")).status_code == 404
