"""Keys of apps that require authentication."""

import pytest

from wingbeat.apps.keys import ALL, PREFIX, Keys
from wingbeat.control import Vault
from wingbeat.control.rpc.errors import Exists, Missing


async def test_a_key_opens_its_own_app_and_a_key_for_all_opens_every_one(serving):
    keys, web, other = serving.serving.keys, serving.id("web"), serving.id("other")
    mine, master = await keys.create(web, "phone", "ada"), await keys.create(ALL, "admin", "ada")
    assert await keys.accepted(web) == {mine: "phone", master: "admin"}
    assert await keys.accepted(other) == {master: "admin"}
    assert mine.startswith(PREFIX) and len(mine) > 40


async def test_a_removed_key_opens_nothing_and_one_made_again_is_another(serving):
    keys, web = serving.serving.keys, serving.id("web")
    first = await keys.create(web, "phone", "ada")
    with pytest.raises(Exists):
        await keys.create(web, "phone", "ada")
    await keys.delete(web, "phone")
    assert await keys.accepted(web) == {}
    assert await keys.create(web, "phone", "ada") != first
    with pytest.raises(Missing):
        await keys.delete(web, "tablet")


async def test_the_database_alone_does_not_tell_a_key(serving, tmp_path):
    key = await serving.serving.keys.create(serving.id("web"), "phone", "ada")
    rows = await serving.db.read(lambda c: c.query("SELECT * FROM app_keys"))
    assert key.removeprefix(PREFIX) not in str(rows)
    elsewhere = Keys(serving.db, Vault(serving.db, tmp_path / "another.key"))
    assert key not in await elsewhere.accepted(serving.id("web"))


async def test_an_app_that_requires_authentication_is_applied_with_its_keys(start, make):
    serving = await start(requires_auth=True)
    key = await serving.serving.create_key(serving.id("web"), "early")
    await serving.deploy("web")
    assert (serving.backend.applied[-1].requires_auth, serving.backend.applied[-1].keys) == (True, {key: "early"})
    later = await serving.serving.create_key(ALL, "later")
    assert serving.backend.applied[-1].keys == {key: "early", later: "later"}
    await serving.serving.delete_key(serving.id("web"), "early")
    assert serving.backend.applied[-1].keys == {later: "later"}
    assert {revision.number for revision in serving.backend.applied} == {1}


async def test_an_open_revision_carries_the_keys_for_a_protected_one_that_may_still_serve(serving):
    key = await serving.serving.create_key(serving.id("web"), "phone")
    await serving.deploy("web")
    assert (serving.backend.applied[-1].requires_auth, serving.backend.applied[-1].keys) == (False, {key: "phone"})
