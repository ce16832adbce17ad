"""Tasks and scripts that report their environment, and use the site's modules."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

import flyte
from flyte.io import File
from flyteplugins.slurm import Slurm, SlurmScriptTask

DUMP = "/usr/bin/python3 -I -c 'import json, os; print(json.dumps(dict(os.environ)))'"
USES_MODULE = """#!/bin/bash -el
module load science/1.0
{ hostname; python; of_profile; } > "$FLYTE_OUTPUT_SAID"
"""
IMPORTS = "import click, of_module; print(click.__file__, of_module.__file__)"


def script(name: str, text: str, **config: object) -> SlurmScriptTask:
    return SlurmScriptTask(name, text, plugin_config=Slurm(**config), inputs={"call": int}, outputs={"said": File})


dumps = script("dumps", f'{DUMP} > "$FLYTE_OUTPUT_SAID"', modules=["science/1.0"])
loads = script("loads", USES_MODULE)
stops = script("stops", '#!/bin/bash -e\nfalse\ntouch "$FLYTE_OUTPUT_SAID"')
scripts = flyte.TaskEnvironment.from_task("scripts", dumps, loads, stops)
native = flyte.TaskEnvironment("native", plugin_config=Slurm(modules=["science/1.0"]))
driver = flyte.TaskEnvironment("driver", depends_on=[scripts, native])


async def said(call) -> str:
    try:
        return Path(await (await call).download()).read_text()
    except flyte.errors.RuntimeUserError as error:
        return error.code


@driver.task
async def run_scripts() -> list[str]:
    """Equal calls share a job array."""
    return list(await asyncio.gather(*map(said, (dumps(call=0), dumps(call=1), loads(call=0), stops(call=0)))))


@native.task
async def function(call: int) -> str:
    import click
    import of_module

    seen = {
        "variables": dict(os.environ),
        "imported": [click.__file__, of_module.__file__],
        "imported by a child": subprocess.getoutput(f"{sys.executable} -c '{IMPORTS}'").split(),
        "imported by another Python": subprocess.getoutput(f"/usr/bin/python3 -c '{IMPORTS}'").split(),
        "program": subprocess.getoutput("hostname"),
        "step": subprocess.getoutput("srun printenv SLURM_PROCID SLURM_NTASKS"),
    }
    return json.dumps(seen)


@driver.task
async def run_functions() -> list[str]:
    return list(await asyncio.gather(function(0), function(1)))
