"""Several revisions of an app share its requests."""

from __future__ import annotations

import asyncio

import httpx
import msgspec
import pytest
from local_support import HELLO, SERVE, House, phase, revision, until

from wingbeat.apps.backend import Scale, Share
from wingbeat.apps.local.state import AppState


async def test_an_older_revision_keeps_its_part_and_a_tag_leads_to_it(house: House) -> None:
    port = house.with_envoy()
    first = revision(env={"SAYS": "first"}, scale=Scale(idle_seconds=1.0))
    second = revision(2, env={"SAYS": "second"}, shares=(Share(revision=1, percent=50, tag="old"),), others=(first,))
    async with house.open() as backend, httpx.AsyncClient(trust_env=False, timeout=30) as client:

        async def said(label: str = HELLO.name) -> str:
            host = f"{label}-shop-development.localhost"
            answer = await client.get(f"http://127.0.0.1:{port}/", headers={"host": host})
            assert answer.status_code == 200, answer.text
            return answer.text.split()[0]

        await backend.apply(first)
        await house.ready()
        await backend.apply(second)
        await house.ready(2)
        assert {await said() for _ in range(64)} == {"first", "second"}
        assert {await said("old-hello") for _ in range(8)} == {"first"}
        assert phase(await backend.observe(HELLO), 1) == "ready"
        await backend.apply(msgspec.structs.replace(second, scale=Scale(idle_seconds=1.0)))
        await house.seen(lambda seen: not seen.replicas)
        assert await said("old-hello") == "first"
        await backend.apply(msgspec.structs.replace(second, shares=(), others=()))
        await house.seen(lambda seen: {replica.revision for replica in seen.replicas} == {2})
        assert {await said() for _ in range(16)} == {"second"}


async def test_a_running_apps_new_route_is_in_effect_when_apply_returns(house: House) -> None:
    first = revision()
    second = revision(2, shares=(Share(revision=1, percent=50, tag="old"),), others=(first,))
    async with house.open() as backend:
        await backend.apply(first)
        await house.ready()
        await backend.apply(second)
        assert [share.tag for share in house.plane.routes[HELLO].shares] == ["old"]
        await house.ready(2)
        for change in ({"shares": ()}, {"hosts": ("shop.example.com",)}, {"requires_auth": not second.requires_auth}):
            await backend.apply(msgspec.structs.replace(second, **change))
            assert {name: getattr(house.plane.routes[HELLO], name) for name in change} == change


async def test_the_next_server_takes_up_all_revisions_that_share_the_requests(house: House) -> None:
    first = revision()
    second = revision(2, shares=(Share(revision=1, percent=100),), others=(first,))
    async with house.open(keep=True) as backend:
        await backend.apply(first)
        await house.ready()
        await backend.apply(second)
        seen = await house.ready(2)
        see = "wingbeat apps traffic hello --project shop --domain development"
        assert seen.revisions[-1].message == f"no traffic is routed to revision 2; see: {see}"
    async with house.open() as backend:
        await until(lambda: HELLO in house.plane.routes)
        again = await backend.observe(HELLO)
        assert [replica.name for replica in again.replicas] == [replica.name for replica in seen.replicas]
        assert house.plane.routes[HELLO].shares == second.shares


async def test_a_revision_that_does_not_stay_up_loses_its_part(house: House) -> None:
    flag = house.root / "broken"
    first = revision(source=f"import os, sys\nif os.path.exists({str(flag)!r}): sys.exit(1)\n{SERVE}")
    async with house.open() as backend:
        await backend.apply(first)
        await house.ready()
        flag.touch()
        await backend.apply(revision(2, shares=(Share(revision=1, percent=50),), others=(first,)))
        seen = await house.ready(2)
        await house.plane.ask_port(house.plane.endpoints[HELLO, 1][0], "/exit")
        await until(lambda: house.plane.endpoints[HELLO, 1] == house.plane.endpoints[HELLO, 2] != ())
        assert seen.serving == 2


async def test_no_other_revision_responds_for_the_tag_of_one_that_does_not_start(house: House) -> None:
    port, flag = house.with_envoy(), house.root / "repaired"
    first = revision(env={"SAYS": "first"}, scale=Scale(minimum=1))
    source = f"import os, sys\nif not os.path.exists({str(flag)!r}): sys.exit(1)\n{SERVE}"
    shares = Share(revision=1, percent=50), Share(revision=2, percent=50), Share(revision=2, tag="preview")
    async with house.open() as backend, httpx.AsyncClient(trust_env=False, timeout=60) as client:

        async def get(label: str = HELLO.name) -> httpx.Response:
            return await client.get(
                f"http://127.0.0.1:{port}/", headers={"host": f"{label}-shop-development.localhost"}
            )

        await backend.apply(first)
        await house.ready()
        await backend.apply(revision(2, source, env={"SAYS": "second"}, shares=shares, others=(first,)))
        preview = await get(f"preview-{HELLO.name}")
        assert preview.status_code == 503 and "failed to start" in preview.text
        assert {(await get()).text.split()[0] for _ in range(20)} == {"first"}
        flag.touch()
        await house.ready(2)
        assert (await get(f"preview-{HELLO.name}")).text.split()[0] == "second"


@pytest.mark.parametrize(
    ("counter", "revisions", "total"),
    [(130, {1, 2}, 130), (30, {1, 2}, 130), (30, {3}, 130), (40, {2}, 100)],
    ids=["more", "new-data-plane", "rollout", "end-of-split"],
)
def test_a_request_is_counted_once(counter: int, revisions: set[int], total: int) -> None:
    state = AppState(app=HELLO)
    state.count_requests(100, frozenset({1, 2}))
    state.count_requests(counter, frozenset(revisions))
    assert state.requests == total


@pytest.mark.parametrize("starts", [True, False])
async def test_a_revision_without_traffic_answers_after_a_start_only_if_the_other_fails(house: House, starts) -> None:
    hold, broken = house.root / "hold", house.root / "broken"
    gate = f"import os, time\nwhile os.path.exists('{hold}'): time.sleep(0.01)\nassert not os.path.exists('{broken}')\n"
    first = revision(source=gate + SERVE)
    second = revision(2, shares=(Share(revision=1, percent=100),), others=(first,))
    async with house.open() as backend:
        await backend.apply(first)
        await house.ready()
        await backend.apply(second)
        await house.ready(2)
        await backend.stop(HELLO)
        await house.seen(lambda seen: not seen.replicas)
        hold.touch()
        await backend.apply(second)
        await house.seen(lambda seen: [each.revision for each in seen.replicas if each.state == "active"] == [2])
        await asyncio.sleep(0.3)  # for the reconcile that follows
        assert not house.plane.endpoints[HELLO, 2]
        if not starts:
            broken.touch()
        house.plane.history.clear()
        hold.unlink()
        await until(lambda: house.plane.endpoints[HELLO, 1] and house.plane.endpoints[HELLO, 2])
        # Held requests go to the first revision that has an endpoint.
        assert next(each for each in house.plane.history if any(each.values()))[HELLO, 1 if starts else 2]
        assert (house.plane.endpoints[HELLO, 1] != house.plane.endpoints[HELLO, 2]) == starts
