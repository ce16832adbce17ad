"""`client.py CONFIG PROGRAMS --serve`: readback.py, which can also submit runs of the modules in PROGRAMS.

One process submits every run with the same code bundle, so that all runs share their reusable workers.
"""

import asyncio
import importlib
import sys
from pathlib import Path

import flyte
from flyte import remote


async def submit(module, task, folder, variables, labels=None, inputs=None):
    runner = flyte.with_runcontext(copy_style="all", env_vars=variables, labels=labels)
    return (await runner.run.aio(getattr(importlib.import_module(module), task), folder=folder, **inputs or {})).name


async def phase(run):
    return (await remote.Run.get.aio(run)).action.phase.name


async def events(run, action):
    details = await remote.ActionDetails.get.aio(run_name=run, name=action)
    return [event.message for attempt in details.pb2.attempts for event in attempt.cluster_events]


async def questions(run):
    """The conditions of a run, with the prompt that a person would see."""
    found = []
    async for action in remote.Action.listall.aio(for_run_name=run):
        if name := action.pb2.metadata.condition.name:
            details = await remote.ActionDetails.get_details.aio(action.action_id)
            prompt = details.pb2.condition.prompt
            found.append({"id": action.name, "name": name, "prompt": prompt, "phase": details.phase.name})
    return found


async def main(config, programs):
    sys.dont_write_bytecode = True
    sys.path[:1] = [programs, str(Path(__file__).parents[1] / "support")]
    readback = importlib.import_module("readback")
    readback.OPERATIONS |= {each.__name__: each for each in (submit, phase, events, questions)}
    await flyte.init_from_config.aio(config, root_dir=Path(programs))
    await readback.serve()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:3]))
