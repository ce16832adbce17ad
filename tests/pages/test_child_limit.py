"""What `why` says about a parent at the SDK's limit of unfinished children."""

import asyncio

import pytest

from wingbeat.resources import ActionPhase

from .test_suspension import get, running

P = ActionPhase


@pytest.mark.parametrize(
    ("variable", "children", "limit"),
    [
        (None, {P.QUEUED: 998, P.RUNNING: 2}, "1,000"),
        (None, {P.QUEUED: 995, P.SUCCEEDED: 7}, "1,000"),
        (None, {P.QUEUED: 995}, ""),
        (None, {P.QUEUED: 1001}, ""),  # Its image has raised the limit.
        ("5000", {P.QUEUED: 1000}, ""),
        ("3", {P.RUNNING: 3, P.PAUSED: 1}, "3"),
        ("3", {P.RUNNING: 2, P.PAUSED: 1, P.SUCCEEDED: 5}, ""),
        ("many", {P.RUNNING: 3}, ""),
        ("0", {}, ""),
    ],
)
async def test_why_names_the_limit_only_for_a_parent_that_is_at_it(served, variable, children, limit):
    root = await running(served, variables={"_F_P_CNC": variable} if variable else {})
    phases = [phase for phase, count in children.items() for _ in range(count)]
    await asyncio.gather(
        *(served.make.action(root.run_id, f"c{i}", parent="a0", phase=p) for i, p in enumerate(phases))
    )
    why = (await get(served, "story"))["why"]
    assert why == (await get(served, "why"))["why"]
    assert ("with --env _F_P_CNC=" in why) == (f"at most {limit} children" in why) == bool(limit)
