"""A restarted workflow repeats no finished work, on every back end, with a folder and with a bucket."""

import re

import pytest
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(900), pytest.mark.needs("bubblewrap")]


def test_a_relaunched_and_retried_parent_ships_the_model_that_was_approved(with_storage):
    server = with_storage.server
    run = with_storage.start("restarts", "ships")
    stopped = server.until(run, lambda seen: [x for x in seen if x["phase"] in ("PAUSED", "FAILED")], 400)
    assert [action["phase"] for action in stopped] == ["PAUSED"], server.details(run)
    approval = stopped[0]["id"]
    with_storage.interrupt(run)

    def first_attempt():
        return server.details(run)["root"]["each"][0]

    until(lambda: "running again" in first_attempt()["reasons"], 400, first_attempt, interval=0.5)
    (approved,) = re.findall(r"Ship (model-3-\w+)\?", server.flyte("signal", "condition", run, approval, "true").flat)
    done = server.finish(run, 400)

    calls = {id: action for id, action in done["actions"].items() if id != "a0"}
    assert sorted(call["name"] for call in calls.values()) == ["approval", "steps.extract", "steps.train"]
    assert [server.logs(run, id).split().count("executed") for id in calls if id != approval] == [1, 1]
    assert [server.logs(run, attempt=number).split().count("asking") for number in (1, 2)] == [2, 1]
    assert [attempt["code"] for attempt in done["root"]["each"]] == ["ConnectionError", ""]
    assert done["outputs"] == [approved]


def test_a_task_that_seeds_random_does_not_overwrite_its_files(with_storage):
    done = with_storage.server.finish(with_storage.start("restarts", "trials"), 400)
    assert done["outputs"] == [["0.1", "0.2", "0.3"]], done["root"]
