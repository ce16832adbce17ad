"""Checks the settings against the cluster: without a job when the server starts, and with one for `wingbeat doctor`."""

from __future__ import annotations

import asyncio
import contextlib
import re
import secrets
import time

import msgspec

from wingbeat.machine.protocol import BatchJob
from wingbeat.sdk.filesystem.removal import remove_tree
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.commands import Commands
from wingbeat.slurm.errors import AtLimit, Deferred, Invalid, Refused, SlurmError
from wingbeat.slurm.files import JobFiles, mark_of
from wingbeat.slurm.jobs import ENDED_STATES
from wingbeat.slurm.node import probe
from wingbeat.slurm.site import ANY_GPU, Demand, Partition, Site

CHECK_TIMEOUT = 10.0


class WrongSetting(Exception):
    pass


async def check_site(site: Site) -> tuple[dict[str, Partition], list[str]]:
    """The partitions, and warnings. Raises WrongSetting, and Unreachable."""
    commands, warnings = Commands(CHECK_TIMEOUT), []
    partitions = await commands.partitions()
    queue = site.default_queue or next(iter(site.queues), "")
    demands = {f"slurm_queues: {name}": Demand(queue=name) for name in site.queues} or {"slurm_options": Demand()}
    for name in site.gpus:
        demands[f"slurm_gpus: {name}"] = Demand(queue=queue, gpus=1, device="" if name == ANY_GPU else name)
    if site.interruptible:
        demands["slurm_interruptible"] = Demand(queue=queue, interruptible=True)
    for setting, demand in demands.items():
        options, minutes = site.job_options(demand, partitions)
        words = sbatch.words(options)
        limits = [partitions.get(name, Partition()).max_minutes for name in (options.get("partition") or "").split(",")]
        longest = max(limits) if all(limits) else 0
        if 0 < longest < minutes and not options.get("qos"):  # A QOS may override the partition's limit.
            problem = f"--time={options['time']} is above the partition's limit of {sbatch.format_minutes(longest)}"
            if setting.startswith(("slurm_queues", "slurm_options")):
                raise WrongSetting(f"{setting}: {problem}; lower it")
            warnings.append(f"{setting}: {problem}")
        try:
            with contextlib.suppress(AtLimit):
                await commands.submit(("--test-only", *words), "#!/bin/sh\n")
        except (Refused, Deferred) as error:
            message = f"{setting}: Slurm refuses {' '.join(words)}: {error}"
            if isinstance(error, Invalid):  # Other refusals may concern only a job that requests nothing.
                raise WrongSetting(message) from None
            warnings.append(message)
    return partitions, warnings


async def refuse_earlier_jobs(files: JobFiles) -> None:
    """For a server that has never started, such as a restored one: it would submit the tasks of these jobs again.
    Raises WrongSetting and OSError."""
    if not (marks := await asyncio.to_thread(files.other_marks)):
        return
    earlier = f"another server has used the slurm_folder {files.folder.parents[1]}"
    try:
        rows = await Commands(CHECK_TIMEOUT).jobs()
    except SlurmError as error:
        raise WrongSetting(f"{earlier}, and Slurm cannot list its jobs: {error}. Start again when it can") from None
    unfinished = (row for row in rows if mark_of(row.name) in marks and row.state not in ENDED_STATES)
    if ids := dict.fromkeys(row.id.partition("_")[0] for row in unfinished):
        raise WrongSetting(
            f"{earlier}, and its jobs have not ended, so their tasks could run twice at once. If it is not the server "
            f"that this one replaces, choose another slurm_folder. Otherwise end them: scancel {' '.join(ids)}"
        )


async def run_probe(site: Site, request: probe.Request, demand: Demand, timeout: float) -> probe.Report:
    """Submit a job, and wait for its report. Raises SlurmError with what happened instead, and OSError."""
    commands, files = Commands(), JobFiles(site.folder, secrets.token_hex(3))
    options, _ = site.job_options(msgspec.structs.replace(demand, timeout=60.0), await commands.partitions())
    job = BatchJob(name="doctor", options=sbatch.words(options), setup=site.setup)
    name, id, deadline = files.new_name(job.name), "", time.monotonic() + timeout
    try:
        (files.folder / probe.REQUEST_FILE).write_bytes(msgspec.json.encode(request))
        id, pause = await commands.submit(*files.submission(job, name, 1, role="probe")), 1.0
        while True:
            await asyncio.sleep(pause := min(1.3 * pause, 10.0))
            row = next((row for row in await commands.jobs() if row.id == id), None)
            if row is None or row.state in ENDED_STATES:
                break
            if time.monotonic() > deadline:
                raise TimeoutError(f"job {id} is still {row.state} after {timeout:g} s ({row.reason or 'no reason'})")
        output, id = files.output(name, 0), ""
        if found := re.search(f"{probe.PREFIX}(.*)", output):
            return msgspec.json.decode(found[1], type=probe.Report)
        raise SlurmError(f"the job failed: {output or f'it left no output in {files.folder}; do the nodes share it?'}")
    finally:
        if id:
            with contextlib.suppress(SlurmError):
                await commands.cancel([id])
        remove_tree(files.folder)
