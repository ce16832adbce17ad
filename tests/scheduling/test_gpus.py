"""A GPU has one holder, and queued claims get it by eviction."""

import math

import pytest

from wingbeat.scheduling.budget import Amount, Budget, Capacity, Shortage
from wingbeat.scheduling.claim import APP_REPLICA, TASK_PROCESS, Claim
from wingbeat.scheduling.eviction import TIME_SLICE, Holder, victims


class Host:
    """Tokens that start with `app` are replicas that may be evicted; with `pinned`, replicas that may not."""

    def __init__(self, gpus=1, **more):
        self.budget = Budget(Capacity(cpus=2, memory=10, gpus=gpus, startups=9, **more))
        self.tokens = set()
        self.budget.evictable = lambda claim: {token for token in self.tokens if token.startswith("app")}

    def add(self, token, **fields):
        service = token.startswith(("app", "pinned"))
        fields = {"run": token, "cpus": 0 if service else 1, "memory": 0, "gpus": 1, **fields}
        self.tokens.add(token)
        self.budget.add(Claim(kind=APP_REPLICA if service else TASK_PROCESS, token=token, name=token, **fields))
        return self.admit()

    def remove(self, token):
        self.budget.remove(token)
        return self.admit()

    def admit(self):
        admitted = self.budget.admit()
        for each in admitted:
            self.budget.set_waiting(each.claim.token, each.claim.kind is APP_REPLICA)
        return {each.claim.token: "".join(each.devices) for each in admitted}

    def shortage(self):
        found = self.budget.gpu_shortage()
        return found and (found.claim.token, found.gpus, set(found.candidates))


def test_the_gpu_of_an_app_is_not_given_out_again():
    host = Host()
    assert [host.add(token) for token in ("app1", "app2", "task")] == [{"app1": "0"}, {}, {}]
    assert host.shortage() == ("app2", 1, {"app1"})
    assert [host.remove("app1"), host.add("app1"), host.remove("app2")] == [{"app2": "0"}, {}, {"task": "0"}]
    assert host.shortage() is None


def test_a_child_borrows_from_its_waiting_parent_but_an_app_does_not():
    host = Host(gpus=2)
    assert host.add("pinned") | host.add("parent", run="r") == {"pinned": "0", "parent": "1"}
    host.budget.set_waiting("parent", True)
    assert [host.add("app"), host.add("child", run="r", depth=1)] == [{}, {"child": "1"}]


def test_a_child_that_needs_an_apps_gpu_and_its_parents_gets_both():
    host = Host(gpus=2)
    host.add("app"), host.add("parent", run="r")
    host.budget.set_waiting("parent", True)
    assert host.add("child", run="r", depth=1, gpus=2) == {}
    assert host.shortage() == ("child", 1, {"app"})
    host.add("app2")
    assert host.remove("app") == {"child": "01"}


def test_a_waiting_parent_lends_only_to_what_it_waits_for():
    host = Host()
    host.budget.awaits = lambda blocked, queued: queued.run == "awaited"
    host.add("parent", run="r", depth=1)
    host.budget.set_waiting("parent", True)
    assert [host.add("unrelated", depth=5), host.add("sibling", run="r", depth=1)] == [{}, {}]
    assert host.add("awaited") == {"awaited": "0"}


def test_parents_of_two_runs_whose_children_need_both_gpus_do_not_deadlock():
    host = Host(gpus=2)
    host.budget.awaits = lambda blocked, queued: False
    for run in "ab":
        host.add(run), host.budget.set_waiting(run, True)
    assert [host.add(f"{run}1", run=run, depth=1, gpus=2) for run in "ab"] == [{}, {"a1": "01"}]


def test_a_rollout_is_ahead_of_another_app_that_has_a_minimum():
    host = Host()
    host.add("app", run="a"), host.add("pinned-b", urgent=True), host.add("pinned-a", run="a", urgent=True)
    assert host.remove("app") == {"pinned-a": "0"}


def test_evicted_apps_and_small_tasks_do_not_overtake_a_large_claim():
    host = Host(gpus=2)
    host.add("app1"), host.add("app2"), host.add("large", gpus=2, cpus=2)
    assert [host.remove("app1"), host.add("app1"), host.add("small", gpus=0)] == [{}] * 3
    assert host.remove("app2") == {"large": "01"}


def test_an_evicted_app_does_not_overtake_one_that_also_lacks_memory():
    host = Host()
    host.add("pinned", gpus=0, memory=8), host.add("app1"), host.add("app2", memory=4), host.add("app3")
    assert host.remove("app1") == {"app2": "0"}


def test_an_app_serves_until_the_rest_of_a_large_claim_is_free():
    host = Host(gpus=2)
    host.add("training"), host.add("large", gpus=2)
    assert (host.add("app"), host.shortage()) == ({"app": "1"}, None)
    assert (host.remove("training"), host.shortage()) == ({}, ("large", 1, {"app"}))


def test_a_claim_behind_an_app_that_stays_delays_no_other_and_says_why():
    host = Host(gpus=2)
    host.add("pinned"), host.add("busy", gpus=0), host.add("large", gpus=2)
    assert host.add("small") == {"small": "1"}
    assert "minimum number of replicas" in host.budget.reason("large")


def test_a_full_quota_evicts_only_within_the_project():
    host = Host(gpus=3, quotas={"a": Amount(cpus=2, memory=10, gpus=1)})
    host.add("app-b", project="b"), host.add("app-a", project="a")
    assert (host.add("task", project="a"), host.shortage()) == ({}, ("task", 1, {"app-a"}))


@pytest.mark.parametrize(
    ("a", "b", "waited", "expected"),
    [
        ({"last_used": 2}, {"last_used": 1}, 0, "b"),
        ({"busy": True}, {"last_used": 50}, TIME_SLICE, "b"),
        ({"busy": True}, {"serving_since": math.inf}, 0, ""),
        ({"busy": True}, {"serving_since": math.inf}, TIME_SLICE, "a"),
        ({"busy": True, "start_seconds": 200}, {"last_used": 99, "start_seconds": 200}, TIME_SLICE, ""),
        ({}, {"busy": True, "stopping": True}, 0, "b"),
    ],
)
def test_which_holder_is_evicted(a, b, waited, expected):
    holders = [Holder(tokens=frozenset(name), **{"last_used": 0, **more}) for name, more in (("a", a), ("b", b))]
    assert victims(Shortage(None, 1, {"a": 1, "b": 1}), holders, (), now=100, waited=waited) == set(expected)
