"""`python -m benchmarks.compare CHECKOUT`: start-up, engine and fan-out beside another checkout with its own .venv."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from benchmarks.table import Row, markdown

ROUNDS = 7
ONE_ROUND = """
import uvloop
from benchmarks import engine, fanout, start
from benchmarks.serving import Server, folder

async def rate(home):
    async with engine.Rig(home) as rig:
        await rig.many("warm-up", 200)
        return 3000 / await rig.many("measured", 3000)

engine.configure_logging("warning", "json")
engine.spare_cycle_collector()
with folder() as home:
    server = Server(home)
    try:
        seconds = start.once(server)[1]
    finally:
        server.stop()
    actions = uvloop.run(rate(home))
with folder() as home, Server(home) as server:
    server.flyte_run("warm-up", "fan", "one", "--i", "0")
    server.wait_end("warm-up")
    print([seconds, actions, 100 / fanout.fan_out(server, 100)["seconds"]])
"""


def one_round(checkout: Path) -> list[float]:
    return list(json.loads(subprocess.check_output([checkout / ".venv/bin/python", "-c", ONE_ROUND], cwd=checkout)))


def main(other: Path) -> None:
    here = Path(__file__).parents[1]
    rounds = [(one_round(here), one_round(other)) for _ in range(ROUNDS + 1)][1:]  # The first compiles bytecode.
    measures = enumerate([("exec to an accepted run", "s"), ("engine", "actions/s"), ("fan-out of 100", "tasks/s")])
    rows = [Row(*what, [a[at] for a, _ in rounds], [b[at] for _, b in rounds], other.name) for at, what in measures]
    print(markdown(rows))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).absolute())
