"""A function and a script that note each SIGTERM, and take some seconds to end after the first."""

import os
import signal
import time
from pathlib import Path

import flyte
from flyteplugins.slurm import Slurm, SlurmScriptTask

SCRIPT = """
trap 'echo TERM >> "$FLYTE_INPUT_GATE.signals"; end=${end:-$((SECONDS + 3))}' TERM
echo "$SLURM_JOB_ID" >> "$FLYTE_INPUT_GATE.starts"
until [ -e "$FLYTE_INPUT_GATE" ] || ((SECONDS > ${end:-SECONDS})); do sleep 0.1 & wait; done
"""
script = SlurmScriptTask("script", SCRIPT, plugin_config=Slurm(), inputs={"gate": str})
work = flyte.TaskEnvironment("work", resources=flyte.Resources(cpu=1, memory="400Mi"))
driver = flyte.TaskEnvironment("driver", depends_on=[flyte.TaskEnvironment.from_task("scripts", script)])


def mark(path: str, text: str) -> None:
    with open(path, "a") as file:
        print(text, file=file)


@work.task
async def waits(gate: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: (mark(f"{gate}.signals", "TERM"), time.sleep(2), os._exit(1)))
    mark(f"{gate}.starts", os.environ["SLURM_JOB_ID"])
    while not Path(gate).exists():
        time.sleep(0.1)


@driver.task
async def script_waits(gate: str) -> None:
    await script(gate=gate)
