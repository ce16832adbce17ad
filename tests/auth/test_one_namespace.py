"""A server whose projects share a namespace has no runner who seems to be limited to a project."""

import pytest

from wingbeat.auth import Role
from wingbeat.auth.users import UserError, Users
from wingbeat.database import open_database
from wingbeat.server.access.service import Access
from wingbeat.server.kubernetes.serving import ONE_NAMESPACE
from wingbeat.settings.model import SettingsError, load_settings


@pytest.fixture
async def database(tmp_path):
    database = await open_database(tmp_path / "db")
    insert = "INSERT INTO projects VALUES ('local', ?, ?, '', ?, 0, 0, 0)"
    for id in ("sales", "hr"):
        await database.write(lambda c, id=id: c.execute(insert, (id, id, b"")))
    yield database
    await database.close()


@pytest.mark.parametrize(
    "roles", [{"sales": Role.RUNNER}, {"sales": Role.ADMIN}, {"*": Role.VIEWER, "hr": Role.RUNNER}]
)
async def test_no_user_becomes_a_runner_of_some_projects(database, roles):
    users = Users(database, why_no_boundary=ONE_NAMESPACE)
    with pytest.raises(UserError, match=r"projects\.enabled"):
        await users.add("ada", roles)
    await users.add("ada", {"sales": Role.VIEWER})
    with pytest.raises(UserError, match=r"projects\.enabled"):
        await users.set_roles("ada", roles)
    assert [user.roles for user in await users.all()] == [{"sales": "viewer"}]


async def test_taking_away_the_role_in_all_projects_leaves_no_limited_runner(database):
    users = Users(database, why_no_boundary=ONE_NAMESPACE)
    await users.add("ada", {"*": Role.RUNNER, "sales": Role.ADMIN})
    for role in (None, Role.VIEWER):
        with pytest.raises(UserError, match="running code in sales"):
            await users.set_roles("ada", {"*": role})


async def test_an_earlier_limited_runner_can_lose_roles(database):
    await Users(database).add("ada", {"sales": Role.RUNNER, "hr": Role.RUNNER})
    users = Users(database, why_no_boundary=ONE_NAMESPACE)
    assert await users.set_roles("ada", {"hr": Role.VIEWER}) == {"hr": "viewer", "sales": "runner"}
    assert await users.set_roles("ada", {"sales": None}) == {"hr": "viewer"}


def test_single_sign_on_makes_no_limited_runner(tmp_path):
    rules = ("ops=runner sales:admin", "readers=hr:viewer", "interns=viewer hr:runner")
    settings = load_settings({"data_dir": tmp_path, "oidc_roles": rules})
    with pytest.raises(SettingsError, match=r"cannot limit interns to .*projects\.enabled"):
        Access(settings, "http://127.0.0.1:1", None, str(tmp_path), ONE_NAMESPACE)
