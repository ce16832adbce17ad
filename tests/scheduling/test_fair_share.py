"""The order in which projects, users and runs get resources."""

import pytest

from wingbeat.scheduling.budget import Budget, Capacity, Queue
from wingbeat.scheduling.claim import TASK_PROCESS, Claim


def add(budget, project, user, run, count=1, **fields):
    for number in range(count):
        token = f"{run}/{fields.get('gpus', 0)}-{number}"
        fields = {"cpus": 1, "memory": 0, **fields}
        budget.add(Claim(kind=TASK_PROCESS, token=token, name=token, run=run, project=project, user=user, **fields))


def serve(budget, count):
    """Each claim ends before the next starts."""
    served = []
    for _ in range(count):
        (admission,) = budget.admit()
        served.append(admission.claim)
        budget.remove(admission.claim.token)
    return served


@pytest.mark.parametrize("project", ["sweeps", "reports"], ids=["same project", "other project"])
def test_a_new_run_takes_the_next_slot_from_a_thousand_runs_of_another_user(project):
    budget = Budget(Capacity(cpus=1))
    for number in range(1000):
        add(budget, "sweeps", "bob", f"sweep-{number}")
    serve(budget, 3)
    for report in ("first", "second"):
        add(budget, project, "ann", report)
        assert [claim.run for claim in serve(budget, 1)] == [report]
        assert serve(budget, 1)[0].user == "bob"


def test_turns_go_to_projects_then_users_then_runs():
    budget = Budget(Capacity(cpus=1))
    for project, user, run in [("a", "ann", "a1"), ("a", "ann", "a2"), ("a", "bob", "b1"), ("c", "ann", "c1")]:
        add(budget, project, user, run, 100)
    assert [claim.run for claim in serve(budget, 16)] == ["a1", "c1", "b1", "c1", "a2", "c1", "b1", "c1"] * 2


def test_a_project_that_queues_one_action_at_a_time_gets_no_more_than_its_share():
    budget = Budget(Capacity(cpus=1))
    add(budget, "batch", "", "wide", 100)
    order = []
    for number in range(10):
        if order[-1:] != ["batch"]:
            add(budget, "steps", "", f"step-{number}")
        order += [claim.project for claim in serve(budget, 1)]
    assert order == ["batch", "steps"] * 5


def test_a_backlog_that_cannot_start_earns_its_project_no_credit():
    budget = Budget(Capacity(cpus=1, gpus=1, startups=100))
    add(budget, "models", "", "training", 50, cpus=0, gpus=1)
    budget.admit()
    add(budget, "reports", "", "daily", 100)
    serve(budget, 60)
    add(budget, "models", "", "features", 50)
    assert [claim.project for claim in serve(budget, 10)] == ["models", "reports"] * 5


def test_a_large_claim_keeps_its_turn_while_its_project_starts_other_work():
    budget = Budget(Capacity(cpus=1, gpus=2, startups=100))
    add(budget, "small", "", "inference", 50, cpus=0, gpus=1)
    first, second = budget.admit()
    add(budget, "large", "", "training", cpus=0, gpus=2)
    add(budget, "large", "", "features", 50)
    serve(budget, 3)
    budget.remove(first.claim.token)
    assert [claim.run for claim in serve(budget, 3)] == ["features"] * 3
    budget.remove(second.claim.token)
    assert budget.admit()[0].claim.run == "training"


def test_queue_priority_comes_before_fairness():
    budget = Budget(Capacity(cpus=1, queues={"urgent": Queue(priority=1)}))
    add(budget, "a", "", "plain", 5)
    add(budget, "b", "", "urgent", 3, queue="urgent")
    assert [claim.run for claim in serve(budget, 4)] == ["urgent"] * 3 + ["plain"]


def test_wait_reasons_name_only_actions_of_the_same_project():
    budget = Budget(Capacity(cpus=3))
    add(budget, "beta", "bob", "acquisition", 2)
    budget.admit()
    add(budget, "alpha", "ann", "report", cpus=2)
    add(budget, "gamma", "cat", "small")
    assert budget.admit() == []
    assert budget.reason("report/0-0") == "waiting for 2 CPUs: 2 of 3 in use by other projects"
    assert budget.reason("small/0-0") == "queued behind an action of another project"
    budget.remove("report/0-0")
    budget.admit()
    add(budget, "gamma", "cat", "later")
    assert budget.reason("later/0-0") == "waiting for 1 CPU: 3 of 3 in use by small/0-0 and other projects"
