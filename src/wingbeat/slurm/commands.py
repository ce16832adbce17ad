"""Runs Slurm's commands and parses their text. Accounting, slurmrestd and JSON output are not available everywhere."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import re
import tempfile
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from wingbeat.slurm.errors import Deferred, Unreachable, classify, summary
from wingbeat.slurm.options import parse_minutes
from wingbeat.slurm.site import Partition

REQUIRED = ("sbatch", "squeue", "scancel", "sinfo", "srun")
TIMEOUT = 60.0
USER_HOLD, ADMIN_HOLD = "JobHeldUser", "JobHeldAdmin"
"""Pending reasons."""
_UPDATE_BATCH = 500
_INHERITED = (
    *("PATH", "HOME", "USER", "LOGNAME", "SHELL", "LANG", "TZ", "LD_LIBRARY_PATH", "KRB5CCNAME"),
    *("SLURM_CONF", "SLURM_CONF_SERVER"),
)
"""Jobs inherit these. Slurm may store them, and other variables of Slurm would act as options."""
_FIELDS = (
    *("ArrayJobID", "ArrayTaskID", "State", "PreemptTime", "NodeList", "Partition", "TimeLimit", "NumNodes"),
    *("TimeLeft", "Reason", "Name"),
)
_JOB_ID = (r"(?m)^Submitted batch job ([0-9]+)\b", r"(?m)^([0-9]+)(?:;\S+)?[ \t\r]*$")
"""A site's wrapper may drop --parsable."""


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """A job or an element of an array, as squeue or sacct shows it."""

    id: str
    name: str
    index: int
    state: str
    reason: str = ""
    nodes: str = ""
    preempted: bool = False
    partition: str = ""
    """Until it starts, all those that it may use, with commas."""
    minutes: int = 0
    """Its time limit; 0 if it has none."""
    node_count: int = 1
    seconds_left: float | None = None
    """Infinite without a time limit, and None if it is unknown or past."""

    @property
    def held(self) -> bool:
        """By a user, an administrator or Slurm itself."""
        return "held" in self.reason.lower()


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """What a partition allows a job."""

    open: bool = False
    """It is up, and has nodes."""
    minutes: int = 0
    min_nodes: int = 0
    max_nodes: int = 0


class Commands:
    """Each method raises Unreachable, except for those that use scontrol, which a site may not offer."""

    def __init__(self, timeout: float = TIMEOUT) -> None:
        self._timeout = timeout
        self._env = {name: os.environ[name] for name in _INHERITED if name in os.environ}

    async def submit(self, options: Sequence[str], script: str) -> str:
        """Returns the job id, or nothing with --test-only. Raises any SlurmError."""
        code, output, errors = await self._run("sbatch", "--parsable", *options, text=script)
        for pattern in _JOB_ID if code == 0 else ():
            if ids := re.findall(pattern, output):
                return str(ids[-1])  # A site's banner comes first.
        if code == 0 and "--test-only" in options:
            return ""
        if code <= 0:
            raise Unreachable(f"sbatch printed no job id: {summary(output + errors)}")
        raise classify(errors or output)

    async def jobs(self) -> list[Row]:
        """All of this user's jobs that the controller remembers, with one request."""
        fields = ",".join(f"{field}:|" for field in _FIELDS)
        options = ("--noheader", "--all", "--array", "--states=all", f"--user={os.getuid()}", f"--Format={fields}")
        return list(parse_rows(await self._output("squeue", *options)))

    async def cancel(self, ids: Collection[str]) -> None:
        code, _, errors = await self._run("scancel", *ids)
        if code and isinstance(classify(errors), Unreachable | Deferred):  # Others are about jobs that have ended.
            raise Unreachable(summary(errors))

    async def hold(self, ids: Sequence[str]) -> str:
        """Returns Slurm's message if it failed for any. With `hold`, a user who is an operator or coordinator would
        make an administrator's hold."""
        return await self._update("uhold", ids)

    async def release(self, ids: Sequence[str]) -> str:
        """Returns Slurm's message if it failed for any."""
        return await self._update("release", ids)

    async def exclude(self, ids: Sequence[str], nodes: str) -> str:
        """Replace the excluded nodes of pending jobs. Returns Slurm's message at the first failure."""
        for jobs in job_list(ids):
            if problem := await self._scontrol("update", f"JobId={jobs}", f"ExcNodeList={nodes}"):
                return problem
        return ""

    async def _update(self, verb: str, ids: Sequence[str]) -> str:
        problem = ""
        for start in range(0, len(ids), _UPDATE_BATCH):
            problem = await self._scontrol(verb, *job_list(ids[start : start + _UPDATE_BATCH])) or problem
        return problem

    async def _scontrol(self, *words: str) -> str:
        try:
            code, _, errors = await self._run("scontrol", *words)
        except Unreachable as error:
            return str(error)
        return summary(errors) or f"scontrol exited with code {code}" if code else ""

    async def partitions(self) -> dict[str, Partition]:
        """By name. The default partition is also there as ""."""
        found = {}
        for line in (await self._output("sinfo", "--noheader", "--all", "--format=%P|%L|%l")).splitlines():
            if len(parts := line.strip().split("|")) == 3:
                found[parts[0].removesuffix("*")] = partition = Partition(*map(_minutes, parts[1:]))
                found |= {"": partition} if parts[0].endswith("*") else {}
        return found

    async def limits(self) -> dict[str, Limits]:
        """By partition."""
        found: dict[str, Limits] = {}
        nodes: Counter[str] = Counter()
        for line in (await self._output("sinfo", "--noheader", "--all", "--format=%R|%a|%l|%s|%D")).splitlines():
            if match := re.fullmatch(r"(\S+)\|(\w+)\|(\S+)\|([0-9]+)(-\w+)?\|([0-9]+)", line.strip()):
                name, state, time, least, most, count = match.groups()
                nodes[name] += int(count)
                most = (most or least).removeprefix("-")
                found[name] = Limits(
                    open=state == "up" and nodes[name] > 0,
                    minutes=_minutes(time),
                    min_nodes=int(least),
                    max_nodes=min(int(most), nodes[name]) if most.isdecimal() else nodes[name],
                )
        return found

    async def accounted(self, names: Mapping[str, str]) -> dict[str, Row]:
        """`names` has job names by id, since Slurm reuses ids. A state may be like `CANCELLED by 1000`. A job that
        failed when a step ran out of memory has that step's state. Empty without accounting."""
        options = ("--noheader", "--parsable2", "--format=JobID,State,NodeList,JobName", f"--jobs={','.join(names)}")
        try:
            output = await self._output("sacct", *options, timeout=5.0)
        except Unreachable:
            return {}
        lines = [parts for line in output.splitlines() if len(parts := line.split("|")) == 4]
        starved = {id.partition(".")[0] for id, state, _, _ in lines if state == "OUT_OF_MEMORY"}
        return {
            id: Row(
                id=id,
                name=name,
                index=int(id.partition("_")[2] or 0),
                state="OUT_OF_MEMORY" if state == "FAILED" and id in starved else state,
                nodes="" if nodes == "None assigned" else nodes,
            )
            for id, state, nodes, name in lines
            if names.get(id) == name
        }

    async def _output(self, *command: str, timeout: float = 0.0) -> str:
        code, output, errors = await self._run(*command, timeout=timeout)
        if code:
            raise Unreachable(summary(errors) or f"{command[0]} exited with code {code}")
        return output

    async def _run(self, *command: str, text: str = "", timeout: float = 0.0) -> tuple[int, str, str]:
        pipe, timeout = asyncio.subprocess.PIPE, timeout or self._timeout
        try:
            # Not a pipe: uvloop raises RuntimeError on a write to a command that has already exited.
            with tempfile.TemporaryFile() as stdin:
                os.pwrite(stdin.fileno(), text.encode(), 0)
                process = await asyncio.create_subprocess_exec(
                    *command, stdin=stdin, stdout=pipe, stderr=pipe, env=self._env, cwd=start_folder()
                )
        except OSError as error:
            raise Unreachable(f"{command[0]} cannot be run: {error.strerror}") from None
        output, errors = bytearray(), bytearray()
        try:
            async with asyncio.timeout(timeout):
                await asyncio.gather(_collect(process.stdout, output), _collect(process.stderr, errors))
                await process.wait()
        except TimeoutError:
            message = f"{command[0]} timed out after {timeout:g} s"
            if said := summary(errors.decode(errors="replace")):  # At MaxJobCount, sbatch says so and keeps trying.
                message += f": {said}"
            raise Unreachable(message) from None
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
        return process.returncode or 0, output.decode(errors="replace"), errors.decode(errors="replace")


async def _collect(stream: asyncio.StreamReader | None, text: bytearray) -> None:
    """Unlike `communicate`, it keeps what was read when it is cancelled."""
    while stream is not None and (chunk := await stream.read(1 << 16)):
        text += chunk


def start_folder() -> Path:
    """Where jobs start, and their SLURM_SUBMIT_DIR."""
    return Path.home() if os.access(Path.home(), os.X_OK) else Path("/")


def job_list(ids: Iterable[str]) -> list[str]:
    """Words for scontrol, which makes one request for each: the elements of an array share a word, as in `7_[0,2]`."""
    arrays: dict[str, list[str]] = {}
    for job, _, index in (id.partition("_") for id in ids):
        arrays.setdefault(job, []).extend(filter(None, [index]))
    return [f"{job}_[{','.join(sorted(indexes, key=int))}]" if indexes else job for job, indexes in arrays.items()]


def parse_rows(output: str) -> Iterator[Row]:
    for line in output.splitlines():
        parts = [part.strip() for part in line.strip().removesuffix("|").split("|")]
        if len(parts) < len(_FIELDS) or not parts[0].isdecimal():
            continue  # a banner
        job, index, state, preempted, nodes, partition, time, count, left, *reason, name = parts
        yield Row(
            id=f"{job}_{index}" if index.isdecimal() else job,
            name=name,
            index=int(index) if index.isdecimal() else 0,
            state=state,
            reason="" if reason == ["None"] else "|".join(reason),
            nodes=nodes,
            preempted=preempted[:1].isdecimal(),
            partition=partition,
            minutes=_minutes(time),
            node_count=int(least) if (least := count.partition("-")[0]).isdecimal() else 1,
            seconds_left=_seconds(left),
        )


def _seconds(text: str) -> float | None:
    if found := re.fullmatch(r"(?:(?:([0-9]+)-)?([0-9]+):)?([0-9]+):([0-9]+)", text):
        days, hours, minutes, seconds = (int(part or 0) for part in found.groups())
        return ((days * 24 + hours) * 60 + minutes) * 60 + seconds or None
    return math.inf if text == "UNLIMITED" else None


def _minutes(text: str) -> int:
    try:
        return parse_minutes(text)
    except ValueError:  # n/a
        return 0
