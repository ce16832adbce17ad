"""Requests with an Idempotency-Key header."""

import sqlite3
from concurrent.futures import ThreadPoolExecutor

from .conftest import bearer


def add_key(team, caller, key, name):
    headers = {**bearer(caller), "idempotency-key": key}
    return team.http.post("/wingbeat/users/add-key", json={"name": name}, headers=headers)


def key_count(team, name):
    return next(len(user["keys"]) for user in team.users("list") if user["name"] == name)


def test_repeats_get_the_first_response_also_at_the_same_time_and_after_a_restart(own_team):
    team = own_team()
    team.up()
    team.trust(team.data / "auth" / "authority.pem")
    name, admin = team.user({"*": "admin"})
    with ThreadPoolExecutor(6) as pool:
        (issued,) = set(pool.map(lambda _: add_key(team, admin, "once", name).json()["key"], range(6)))
    team.wingbeat("stop")
    team.up()
    assert add_key(team, admin, "once", name).json()["key"] == issued
    assert key_count(team, name) == 2
    with sqlite3.connect(team.data / "wingbeat.db") as database:
        (stored,) = database.execute("SELECT * FROM idempotency_keys")
    assert issued not in str(stored) and name not in str(stored)


def test_a_key_belongs_to_one_user_and_one_request(team):
    name, first = team.user({"*": "admin"})
    other, second = team.user({"*": "admin"})
    assert add_key(team, first, "shared", name).json()["key"] != add_key(team, second, "shared", name).json()["key"]
    changed = add_key(team, first, "shared", other)
    assert changed.status_code == 409 and "other values" in changed.json()["message"]
    assert key_count(team, other) == 1


def test_a_refused_request_can_be_corrected_with_the_same_key(team):
    name, admin = team.user({"*": "admin"})
    assert "nobody" in add_key(team, admin, "corrected", "nobody").json()["error"]
    assert add_key(team, admin, "corrected", name).status_code == 200
