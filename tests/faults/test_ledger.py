"""The soak's checks fail when they should."""

from collections import Counter

import pytest
from tests.faults.faults_support import Stamp, until
from tests.faults.ledger import MINUTE, Ledger, Window
from tests.faults.plans import JOBS, Fault, Mix, mixes
from tests.faults.rounds import Place
from tests.faults.soak import FEWEST_ROUNDS, Soak
from tests.faults.team import PATIENCE, edit

ONCE = [Stamp("start", 0, 1, 10), Stamp("end", 0, 1, 20)]
TWICE = [Stamp("start", 0, 1, 10), Stamp("start", 0, 2, 30), Stamp("end", 0, 2, 40)]
THRICE = [*TWICE[:2], Stamp("start", 0, 3, 50)]
STOP = Window("stop server", 15, 35)


def ledger_with(*windows):
    ledger = Ledger()
    ledger.windows += windows
    return ledger


@pytest.mark.parametrize(
    ("written", "attempts", "suspensions", "windows", "violation"),
    [
        (ONCE, 1, 0, [], None),
        (TWICE, 1, 0, [STOP], None),
        (TWICE, 1, 1, [], None),
        (THRICE, 1, 1, [STOP], None),
        ([*ONCE, Stamp("start", 1, 2, 30)], 2, 0, [], None),
        (TWICE, 1, 0, [], "no fault explains"),
        (TWICE, 1, 0, [Window("kill server", 15, 25)], "no fault explains"),
        (TWICE, 1, 0, [Window("stop server", 1, 5)], "no fault explains"),
        (THRICE, 1, 0, [STOP], "no fault explains"),
        (THRICE, 1, 1, [], "no fault explains"),
        ([*TWICE, Stamp("end", 0, 1, 45)], 1, 0, [STOP], "twice at once"),
        ([*ONCE, Stamp("received", 0, 0, 22), *TWICE[1:]], 1, 0, [STOP], "had the result"),
        ([*ONCE, Stamp("start", 1, 2, 30)], 1, 0, [STOP], "the attempts"),
        (ONCE, 0, 0, [], "the attempts"),
        ([], 1, 0, [], "the attempts"),
    ],
)
def test_each_execution_needs_its_own_cause(written, attempts, suspensions, windows, violation):
    ledger = ledger_with(*windows)
    ledger.check_executions("call", written, attempts, suspensions)
    assert [violation in each for each in ledger.violations] == ([True] if violation else [])


@pytest.mark.parametrize(
    ("runs", "outage", "violations"),
    [([60], 0, 0), ([60, 60], 0, 1), ([60, 61], 0, 1), ([], MINUTE // 2, 1), ([], 2 * MINUTE, 0)],
)
def test_a_scheduled_time_has_one_run_unless_the_server_was_down_until_the_next(runs, outage, violations):
    ledger = ledger_with(Window("kill server", 0, outage))
    ledger.check_schedule(Counter(runs), {60: 1})
    assert len(ledger.violations) == violations


@pytest.mark.parametrize(
    ("window", "needs_server", "violations"),
    [
        (STOP, False, 0),
        (Window("stop server", 1, 5), True, 1),
        (Window("kill server", 15, 35), True, 0),
        (Window("kill server", 15, 35), False, 1),
        (Window("kill data process", 15, 35), True, 1),
    ],
)
def test_a_request_may_fail_only_in_an_outage_of_what_it_needs(window, needs_server, violations):
    ledger = ledger_with(window)
    ledger.check_failed_request("app", 10, 20, "status 503", needs_server)
    assert len(ledger.violations) == violations


@pytest.mark.parametrize("seed", range(5))
def test_the_shortest_soak_has_every_job(seed):
    rounds = mixes(seed)
    assert {job for _ in range(FEWEST_ROUNDS) for job in next(rounds).jobs} == set(JOBS)


@pytest.mark.faults
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_soak_reports_a_stop_that_is_not_in_the_ledger_and_wrong_results(tmp_path, starts_processes):
    place = Place(tmp_path / "place", small=False)
    soak = Soak(place, 0)  # With this seed, the approval is given only after the fault.
    try:
        soak.prepare()
        for user in soak.users:
            program = user.programs / "release.py"
            program.write_text(program.read_text().replace("to {share}%", "to {share + 1}%"))
        edit(soak.apps[0].folder / "squares.py", "VERSION", 7)
        soak.users[0].do("flyte", "serve", "squares.py", "env", cwd=soak.apps[0].folder)
        until(lambda: "'version': 7" in "".join(soak.ledger.violations), PATIENCE, "the other version responds")

        def stop_under_another_name(_):
            until((place.stamps / "r0-0" / "train").exists, PATIENCE, "the parent waits")
            # This entry lets clients try again, and excuses nothing else.
            with soak.ledger.fault("lock database"):
                place.end()
                place.up()

        soak.disturb = stop_under_another_name
        soak.play(Mix(("approval",), (Fault("stop server", 0),)))
    finally:
        soak.close()
        place.close()
    found = "\n".join(soak.ledger.violations)
    assert "failed outside an outage" in found
    assert "/main ran again, and no fault explains it" in found
    assert "the outputs of r0-0" in found
