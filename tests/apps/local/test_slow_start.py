"""A model that loads for long is not taken for a crash, and the log keeps the cause of a failure."""

import pytest
from local_support import HELLO, SERVE, phase, revision

from wingbeat.apps.backend import SecretVariable

LOADING = """
import os, time
while not os.path.exists(os.environ["LOADED"]):
    print("shard 1 of 9\\rshard 2 of 9", flush=True)
    time.sleep(0.1)
"""


async def test_output_extends_the_start_timeout_and_shows_in_the_status(house):
    async with house.open(start_seconds=4) as backend:
        await backend.apply(revision(source=LOADING + SERVE, env={"LOADED": str(house.root / "loaded")}))
        seen = await house.seen(lambda seen: seen.revisions[0].message.startswith("starting for"))
        assert seen.revisions[0].message.endswith("it is not listening yet; last output: shard 2 of 9")
        (house.root / "loaded").touch()
        await house.ready()


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"source": LOADING, "env": {"LOADED": ""}, "start_timeout": 0.5}, "set WINGBEAT_START_TIMEOUT"),
        ({"secrets": (SecretVariable("X", "no-such"),)}, "flyte create secret no-such"),
        ({"gpus": 1}, "It requests 1 GPU, but this machine has none"),
    ],
)
async def test_the_log_keeps_the_cause(house, fields, cause):
    async with house.open() as backend:
        await backend.apply(revision(**fields))
        await house.seen(lambda seen: phase(seen, 1) == "failed")
        assert cause in [line.text async for line in backend.logs(HELLO)][-1]
