"""A model of Slurm's controller and of the supervisors in its jobs. It answers commands with their real text."""

import asyncio
import itertools
import json
import re
from dataclasses import dataclass, field

from wingbeat.slurm.options import format_minutes, parse_minutes

from .virtual import Process, stop_if_killed

NODES = {"main": ["node1", "node2", "node3"], "short": ["node1", "node2"], "single": ["node1"]}
MAX_MINUTES = {"main": 600, "short": 5, "single": 600}
CONNECT_TIMEOUT = 120
FAILED = "sbatch: error: Batch job submission failed: {}\n"
BANNER = "slurmstepd: error: *** JOB 1 ON node CANCELLED AT 2027-01-01T12:00:00 DUE TO {} ***"


@dataclass
class SlurmJob:
    id: str
    name: str
    index: int = 0
    partitions: tuple = ("main",)
    minutes: int = 60
    usable: tuple = ()
    state: str = "PENDING"
    reason: str = "Priority"
    node: str = ""
    preempted: bool = False
    final: str = ""
    """The state in which it ends, once that is decided."""
    held: bool = False
    listed: bool = True
    supervisor: object = None
    cancelled: asyncio.Event = field(default_factory=asyncio.Event)


class Controller:
    def __init__(self, world):
        self.world, self.random, self.process = world, world.random, Process()
        self.jobs, self._ids = {}, itertools.count(1)
        self.accounting = self.random.random() < 0.5
        self.min_job_age = self.random.choice([5, 300])
        self.submit_limit = self.random.choice([3, 1000, 1000])
        self.wrapper = self.random.choice(["{}\n", "{}\n", "{};east\n", "7\nSubmitted batch job {}\n", "{}\n99999\n"])
        self.broken_node = self.random.choice(["", "", "node1"])
        self.down, self.closed = False, ""

    async def run(self, *command, text="", timeout=0.0):
        """In place of `Commands._run`. A request can take effect although its reply is lost, and even after that."""
        stop_if_killed()
        await asyncio.sleep(self.world.latency())
        if self.down:
            await asyncio.sleep(9)
            return 1, "", f"{command[0]}: error: Unable to contact slurm controller (connect failure)\n"
        handle = getattr(self, command[0])
        if self.world.chance(0.1 if command[0] == "sbatch" else 0.01):
            self.process.spawn(self._later(self.random.choice([0, 0, 15, 60]), handle, command[1:]))
            await asyncio.sleep(10)
            return 1, "", f"{command[0]}: error: Socket timed out on send/recv operation\n"
        answer = handle(*command[1:])
        await asyncio.sleep(self.world.latency())
        return answer

    async def _later(self, seconds, handle, words):
        await asyncio.sleep(seconds)
        handle(*words)

    def active(self):
        return [job for job in self.jobs.values() if job.name != "foreign" and job.state != job.final]

    # -- commands ----------------------------------------------------------------------------------------------------

    def sbatch(self, *words):
        given = {name: value for name, _, value in (word[2:].partition("=") for word in words)}
        partitions, count = tuple(given["partition"].split(",")), int(given.get("array", "0-0")[2:]) + 1
        if self.closed:
            return 1, "", FAILED.format(self.closed)
        if partitions[0] not in NODES:
            return 1, "", FAILED.format("Invalid partition name specified")
        if len(self.active()) + count > self.submit_limit:
            return (
                1,
                "",
                "sbatch: error: QOSMaxSubmitJobPerUserLimit\n" + FAILED.format("violates accounting/QOS policy"),
            )
        excluded = given.get("exclude", "").split(",")
        usable = tuple(node for name in partitions for node in NODES[name] if node not in excluded)
        if not usable and self.random.random() < 0.5:
            return 1, "", FAILED.format("Requested node configuration is not available")
        for _ in range(1 + self.world.chance(0.05)):  # A wrapper repeats a submission.
            number = str(next(self._ids))
            for index in range(count):
                id, minutes = f"{number}_{index}" if count > 1 else number, parse_minutes(given["time"])
                job = self.jobs[id] = SlurmJob(id, given["job-name"], index, partitions, minutes, usable)
                self.process.spawn(self._life(job))
        return 0, self.wrapper.format(number), ""

    def squeue(self, *_):
        lines = []
        for job in (job for job in self.jobs.values() if job.listed):
            number, _, index = job.id.partition("_")
            facts = (job.state, "2027-01-01T12:00:00" if job.preempted else "N/A", job.node, ",".join(job.partitions))
            limits = (format_minutes(job.minutes), "1", "N/A")
            lines.append("|".join([number, index or "N/A", *facts, *limits, self._reason(job), job.name, ""]))
        return 0, "\n".join(lines), ""

    def _reason(self, job):
        if job.state != "PENDING":
            return "None"
        if job.held or not job.usable:
            return "JobHeldUser" if job.held else "BadConstraints"
        return "PartitionTimeLimit" if job.minutes > MAX_MINUTES[self.random.choice(job.partitions)] else "Resources"

    def sinfo(self, *words):
        line = "{0}|up|{1}|1-infinite|{2}" if "%R" in words[-1] else "{0}|n/a|{1}"
        return 0, "\n".join(line.format(x, format_minutes(MAX_MINUTES[x]), len(NODES[x])) for x in NODES), ""

    def sacct(self, *words):
        if not self.accounting:
            return 1, "", "Slurm accounting storage is disabled\n"
        jobs = filter(None, map(self.jobs.get, words[-1].removeprefix("--jobs=").split(",")))
        return 0, "\n".join(f"{x.id}|{x.final or x.state}|{x.node or 'None assigned'}|{x.name}" for x in jobs), ""

    def scancel(self, *ids):
        for job in filter(None, map(self.jobs.get, ids)):
            assert job.name != "foreign", f"the server cancelled job {job.id}, which is not its own"
            job.cancelled.set()
        return 0, "", ""

    def scontrol(self, verb, *words):
        for word in words[:1] if verb == "update" else words:
            number, *indexes = re.findall("[0-9]+", word)
            for job in filter(None, map(self.jobs.get, [f"{number}_{index}" for index in indexes] or [number])):
                if verb == "update":
                    job.usable = tuple(node for name in job.partitions for node in NODES[name])
                else:
                    job.held = verb == "uhold"
        return 0, "", ""

    # -- a job -------------------------------------------------------------------------------------------------------

    async def _life(self, job):
        while await self._is_scheduled(job):
            job.state, job.preempted = "RUNNING", False
            job.node = self.broken_node if self.broken_node in job.usable else self.random.choice(job.usable)
            if job.node == self.broken_node:
                await asyncio.sleep(1)
                self.world.outputs[job.name, job.index], job.final = "python: No such file or directory", "FAILED"
                self.world.failed_to_start(job)
            else:
                job.supervisor = Supervisor(self.world, job)
                await job.supervisor.run()
            if job.final != "REQUEUED":
                job.state = "COMPLETING"
                await asyncio.sleep(self.random.choice([0.1, 0.1, 5, 100, 600]))  # the epilog
                break
            job.state, job.final, job.node = "PENDING", "", ""
        job.state = job.final = job.final or "CANCELLED"
        await asyncio.sleep(self.min_job_age)
        job.listed = False
        await asyncio.sleep(200)
        if self.random.random() < 0.5:  # Another job of this user gets the id.
            state = self.random.choice(["RUNNING", "TIMEOUT"])
            self.jobs[job.id] = SlurmJob(job.id, "foreign", state=state, node="node3")

    async def _is_scheduled(self, job):
        fits = job.usable and any(job.minutes <= MAX_MINUTES[name] for name in job.partitions)
        wait = self.random.choice([0.001, 0.5, 3, 40, 200])
        while not await happens(job.cancelled, wait):
            if fits and not (job.held or self.down):
                return True
            wait = 30
        return False


async def happens(event, seconds):
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return False


class Connection:
    """To the server it is a StreamWriter. Whatever is under way when it breaks is lost."""

    def __init__(self, world):
        self.reader, self.inbox, self.transport, self._closed = asyncio.StreamReader(), asyncio.Queue(), self, False
        self._loop, self._delay, self._sent = world.loop, world.latency(), itertools.count()

    def _deliver(self, function, *arguments):
        delay = self._delay + 1e-5 * next(self._sent)  # Equal times would leave the order open.
        self._loop.call_later(delay, lambda: self._closed or function(*arguments))

    def send(self, data):
        self._deliver(self.reader.feed_data, data if isinstance(data, bytes) else json.dumps(data).encode() + b"\n")

    def write(self, data):
        self._deliver(self.inbox.put_nowait, json.loads(data))

    def is_closing(self):
        return self._closed

    def close(self):
        self._deliver(self.abort)

    def abort(self):
        if not self._closed:
            self._closed = True
            self.reader.feed_eof()
            self.inbox.put_nowait(None)


class Supervisor:
    """Follows node/protocol.py. Once it has a launch, it meets that launch's fate."""

    def __init__(self, world, job):
        self.world, self.job, self.key, self.process = world, job, (job.name, job.index), Process()
        self.claim, self.began = f"claim{next(world.numbers)}", world.loop.time()
        self.launch = self.connection = None
        self.backlog, self.numbers, self.in_touch, self.cut_off = [], itertools.count(1), False, False
        self.woken, self.told_to_end, self.delivered = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self.dismissed = False

    async def run(self):
        """Sets the job's final state."""
        self.process.spawn(self._watch_cancellation())
        await asyncio.sleep(self.world.random.choice([0.001, 1, 5]))
        self.link = self.process.spawn(self._link())
        self.beats = self.process.spawn(self._heartbeats())
        if not await happens(self.woken, CONNECT_TIMEOUT):
            self.world.failed_to_start(self.job)
        if self.launch:
            await self._task(self.launch)
        self.job.final = self.job.final or "FAILED"
        self.process.kill()
        if self.connection:
            self.connection.close()

    async def _watch_cancellation(self):
        await self.job.cancelled.wait()
        self.job.final = self.job.final or "CANCELLED"
        self.woken.set()
        self.told_to_end.set()

    async def _task(self, launch):
        world, job, fate = self.world, self.job, launch.fate
        self._post(event="log", path=f"/logs/{launch.token}", limit=0, data="first\n")
        seconds = 60 * job.minutes if fate == "time limit" else world.random.choice([0.01, 2, 50, 400])
        if not await happens(self.told_to_end, seconds) and fate in ("cut off", "suspended"):
            await self._interlude(fate)
        if self.told_to_end.is_set():
            return await self._exit(signal=15, terminated=job.cancelled.is_set())
        if fate in ("frozen", "vanished", "node failure"):
            self.link.cancel()
            self.beats.cancel()
            if fate != "frozen" and self.connection:
                self.connection.abort()
            job.final = "NODE_FAIL" if fate == "node failure" else ""
            return job.final or await job.cancelled.wait()
        if fate in ("success", "cut off", "suspended", "failure", "out of memory"):
            job.final = "FAILED" if fate in ("failure", "out of memory") else "COMPLETED"
            return await self._exit(code=3 * (job.final == "FAILED"), out_of_memory=fate == "out of memory")
        job.final = {"scancel": "CANCELLED", "preemption": "PREEMPTED", "requeue": "REQUEUED"}.get(fate, "TIMEOUT")
        job.state, job.preempted = "COMPLETING", fate == "preemption"
        if fate != "scancel" and world.random.random() < 0.5:  # Otherwise the file system does not show it in time.
            world.outputs[self.key] = BANNER.format("TIME LIMIT" if job.final == "TIMEOUT" else "PREEMPTION")
        return await self._exit(signal=15, terminated=True) if world.random.random() < 0.8 else None

    async def _interlude(self, fate):
        """The server hears nothing for longer than it would wait for a dead supervisor."""
        self.cut_off = True
        if self.connection:
            self.connection.abort()
        if fate == "suspended":
            self.job.state = "SUSPENDED"
        await happens(self.told_to_end, 1500)
        self.cut_off, self.job.state = False, "RUNNING"

    async def _exit(self, **exit):
        self._post(event="log", path=f"/logs/{self.launch.token}", limit=0, data="last\n")
        self._post(event="exit", exit={"ended_at": self.world.loop.clock.time()} | exit)
        self.launch.reported = True
        if not self.dismissed and not await happens(self.delivered, 10):
            self.world.results[f"{self.job.name}.{self.job.index}.result"] = list(self.backlog)

    def _post(self, **message):
        self.backlog.append(message := message | {"number": next(self.numbers)})
        self.delivered.clear()
        if self.in_touch:
            self.connection.send(message)

    async def _heartbeats(self):
        while True:
            await asyncio.sleep(60)
            if self.in_touch:
                self.connection.send({"event": "heartbeat"})
            elif self.job.state != "SUSPENDED":
                self.world.touched[self.key] = self.world.loop.clock.time()

    async def _link(self):
        job, world = self.job, self.world
        while True:
            if not self.cut_off and (connection := world.connect()):
                self.connection = connection
                hello = {"name": job.name, "index": job.index, "claim": self.claim, "id": job.id, "host": job.node}
                connection.send(
                    hello | {"folder": "", "started": bool(self.launch), "elapsed": world.loop.time() - self.began}
                )
                while message := await connection.inbox.get():
                    self._handle(message)
                self.connection, self.in_touch = None, False
            await asyncio.sleep(30 if self.cut_off else world.random.uniform(0.1, 5))

    def _handle(self, message):
        if message["op"] == "launch" and not self.launch and not self.woken.is_set():
            self.launch = self.world.started(message["request"]["token"], self.job)
            self.woken.set()
        elif message["op"] == "received":
            self.backlog = [each for each in self.backlog if each["number"] > message["number"]]
            for each in () if self.in_touch else self.backlog:
                self.connection.send(each)
            self.in_touch = True
            if not self.backlog:
                self.delivered.set()
        elif message["op"] in ("terminate", "exit"):
            self.dismissed = message["op"] == "exit"
            self.woken.set()
            self.told_to_end.set()
