"""Several users on one server."""

import pytest

from wingbeat.cli.running import wait_until

from .conftest import PROGRAMS, bearer
from .test_tasks import as_user


@pytest.mark.slow
def test_users_take_turns_and_removal_lists_their_unfinished_runs(own_team, tmp_path):
    team = own_team("--cpus", "1")
    team.up()
    for user, runs in (("bob", 3), ("ann", 1)):
        team.wingbeat("users", "add", user, "--folder", tmp_path / user)
        for number in range(runs):
            command = ("flyte", "run", "--name", f"{user}{number}", PROGRAMS / "turns.py", "sign", "--folder", tmp_path)
            as_user(team, tmp_path / user, *command)
    listed = " ".join(f"run bob{number} in default/development" for number in range(3))
    report = team.wingbeat("users", "remove", "bob").flat
    assert report.startswith(f"Removed bob. Still active: {listed} These continue")
    assert "flyte.yaml abort run NAME" in report
    (tmp_path / "open").touch()
    assert wait_until(lambda: (tmp_path / "order").exists() and "bob2" in (tmp_path / "order").read_text(), 120)
    assert (tmp_path / "order").read_text().split() == ["bob0", "ann0", "bob1", "bob2"]


def test_a_cookie_of_another_app_is_ignored(team):
    name, key = team.user({"default": "viewer"})
    headers = {**bearer(key), "cookie": "city=Zürich; theme=dark".encode()}
    assert (
        team.http.post("/flyteidl2.auth.IdentityService/UserInfo", json={}, headers=headers).json()["subject"] == name
    )


def test_a_public_url_with_a_path_is_refused(team, tmp_path):
    options = ("--auth", "--tls", "proxy", "--public-url", "https://example.com/flyte", "--data-dir", tmp_path)
    result = team.run("wingbeat", "up", *options, check=False)
    assert result.code == 2 and "https://example.com/flyte has a path" in result.flat


@pytest.mark.parametrize(("role", "refused"), [("viewer", True), ("none", True), ("runner", False), ("admin", False)])
def test_a_project_role_below_the_role_in_all_projects_is_refused(team, role, refused):
    name, _ = team.user({"*": "runner", "default": "admin"})
    result = team.wingbeat("users", "set-role", name, f"default={role}", check=False)
    assert (result.code != 0, f"{name} would still be runner in default" in result.flat) == (refused, refused)
    held = team.wingbeat("users", "set-role", name, "runner").flat
    assert f"{'admin' if refused else role} in default" in held
    team.wingbeat("users", "set-role", name, "none", f"default={role}")
