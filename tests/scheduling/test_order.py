"""The order of queued claims, against a model that sorts them all, and the work that admission does."""

import random
import sys

import pytest

from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Amount, Budget, Capacity, Queue
from wingbeat.scheduling.claim import TASK_PROCESS, Claim
from wingbeat.scheduling.order import Gate, Order


@pytest.mark.parametrize("seed", range(30))
def test_the_tree_lists_the_open_claims_in_the_order_of_their_ranks(seed):
    rng, order, gates, routes = random.Random(seed), Order(), [Gate() for _ in range(6)], {}

    def route():
        chosen = rng.sample(gates, rng.randrange(5))
        return [tuple(chosen[:2]), *((each,) for each in chosen[2:])] if chosen else []

    for number in range(300):
        step, token = rng.random(), rng.choice(sorted(routes)) if routes else None
        if step < 0.45 or token is None:
            fields = {name: rng.choice("ab") for name in ("run", "project", "user")}
            claim = Claim(kind=TASK_PROCESS, token=f"t{number}", name="", cpus=rng.randrange(3), memory=0, **fields)
            routes[claim.token] = route()
            order.add(claim, rng.randrange(2), routes[claim.token])
        elif step < 0.6:
            order.served(token)
            order.remove(token)
            del routes[token]
        elif step < 0.65:
            order.hold(token)
        elif step < 0.7:
            routes[token] = route()
            order.reroute(token, routes[token])
        else:
            rng.choice(gates).set_open(rng.random() < 0.7)
        passing = (token for token, each in routes.items() if all(any(x.is_open for x in any_of) for any_of in each))
        listed = [claim.token for claim in order.heads(lambda lane: True, every=True)]
        assert sorted(listed) == sorted(passing)
        assert list(map(order.rank, listed)) == sorted(map(order.rank, listed))
        heads = [claim.token for claim in order.heads(lambda lane: True)]
        assert heads[:1] == listed[:1] and {order[x].cpus for x in heads} == {order[x].cpus for x in listed}
    for token in routes:
        order.remove(token)
    assert not (order._lanes or order._by_run or any(gate.queued or gate._nodes for gate in gates))


QUEUES = {"few": Queue(limit=2), "keyed": Queue(limit=3, key_limit=1)}
BACKLOGS = {
    "runs": lambda n: {"run": f"r{n}"},
    "runs in a full queue": lambda n: {"run": f"r{n}", "queue": "few"},
    "runs with limits of their own": lambda n: {"run": f"r{n}", "queue": "few", "run_limit": 2},
    "keys": lambda n: {"run": f"r{n}", "queue": f"keyed/{n // 2}"},
    "keys of one limited run": lambda n: {"queue": f"keyed/{n}", "run_limit": 2},
    "one key with many limited runs": lambda n: {"run": f"r{n}", "queue": f"keyed/{n % 7 == 0 and n}", "run_limit": 2},
    "undefined queues": lambda n: {"queue": f"q{n}"},
    "sizes": lambda n: {"memory": 1 + n},
    "runs that need a GPU": lambda n: {"run": f"r{n}", "gpus": 1, "memory": 1 + n},
    "runs under a quota": lambda n: {"run": f"r{n}", "project": "small", "memory": 1 + n},
}


@pytest.mark.parametrize("backlog", BACKLOGS)
def test_a_start_takes_as_many_steps_with_twenty_times_the_backlog(backlog):
    def steps(size):
        quotas = {"small": Amount(cpus=2, memory=1 << 30)}
        budget = Budget(Capacity(cpus=4, memory=1 << 30, gpus=1, startups=99, queues=QUEUES, quotas=quotas))

        def add(n):
            fields = {"run": "r", "cpus": 1, "memory": 0, **BACKLOGS[backlog](n)}
            budget.add(
                Claim(
                    kind=TASK_PROCESS,
                    token=str(n),
                    name="",
                    action=ActionId("", "", "", fields["run"], str(n)),
                    **fields,
                )
            )

        for number in range(size):
            add(number)
        running, calls = budget.admit(), []
        sys.setprofile(lambda frame, event, arg: calls.append(None))
        try:
            for number in range(size, size + 40):
                add(number)
                assert budget.reason(str(number))
                budget.remove(running.pop(0).claim.token)
                running += budget.admit()
        finally:
            sys.setprofile(None)
        return len(calls)

    assert steps(2000) < 1.3 * steps(100)
