"""This computer as a `Machine`: launches pass the budget and go to a zygote; what is on disk decides what is true."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import errno
import math
import os
import shutil
import sys
import tempfile
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any, Literal
from weakref import WeakValueDictionary

import msgspec
import structlog

from wingbeat.crashpoints import crash_point
from wingbeat.installation import extra_command
from wingbeat.logs.files import append_note
from wingbeat.machine.budget import BudgetSettings
from wingbeat.machine.launch import variables
from wingbeat.machine.launch.confinement import CREDENTIAL_VARIABLE, Confinement
from wingbeat.machine.launch.facts import TOKEN, Exit, Facts, all_tokens
from wingbeat.machine.launch.launches import (
    Launch,
    claim_of,
    devices_of,
    environment,
    lay_files,
    out_of_memory,
    status_of,
    with_devices,
)
from wingbeat.machine.launch.memory import MemoryLimits
from wingbeat.machine.pool.preloading import Preloading
from wingbeat.machine.pool.warm_pool import WarmPool
from wingbeat.machine.pool.zygotes import APART, PROMPT_SECONDS, Zygote, ZygoteError, Zygotes
from wingbeat.machine.protocol import (
    APP_TOKEN,
    SCRIPT,
    SECRETS_FOLDER,
    LaunchError,
    LaunchSpec,
    ProcessState,
    ProcessStatus,
    impossible,
)
from wingbeat.machine.system import host, limits
from wingbeat.machine.system.kill import Killer
from wingbeat.machine.system.processes import ProcessTable, Root, boot_id, is_alive
from wingbeat.machine.system.scratch import PrivateFolder, Scratch
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget, size
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.supervisor import supervise

SEEN = Path(__file__).with_name("system") / "seen.py"
AT_THE_TOP = "/wingbeat-trial"
"""A path that is not there: where it can be shown, every path can."""
ROOM_BYTES = 8 << 20
"""Free on the disk at least, or nothing is started: a task that cannot write its outputs runs for nothing."""
WATCH_SECONDS = 0.5
"""Between two looks at what launches with a memory limit use."""
QUICK_SECONDS = 0.25
"""A start that takes no longer is told of as what it came to, not as a state of its own."""
EXIT_SECONDS = 10.0
"""How long the zygote has to tell of an exit after nothing of the tree is left."""
CALL_OFF_SECONDS = 1.0
"""Between two tries to write down that a launch is given up."""
STOP_SECONDS = 30.0
"""How long a stop waits for processes to end; what has not by then is left to the next start."""
SDK_PROGRAMS = ("a0", "fserve", SCRIPT)
"""Commands that are the SDK's, so that it has to be there."""
_RUNNING = (ProcessState.STARTING, ProcessState.RUNNING)
_ENDED = (ProcessState.EXITED, ProcessState.LOST)
APART_AFTER = 2
"""An action that was lost so often in a row with its zygote gets one for itself: it may be what kills them."""
AHEAD = 16
"""Launches in the queue whose requests are on disk already."""
_NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE)


class LocalMachine:
    """See `Machine` in protocol.py for what the methods promise."""

    def __init__(
        self,
        state_dir: Path,
        runtime_dir: Path,
        *,
        marker: str,
        budget: BudgetSettings | None = None,
        mode: Literal["zygote", "spawn"] = "zygote",
        preload: list[str] | None = None,
        adapter: str = "",
        interpreter_env: dict[str, str] | None = None,
        memory_limits: limits.LimitsMode = "auto",
        orphan_seconds: float = 600.0,
        kept_work: int = 20,
        zygote_idle: float = 600.0,
        interpreter: str = sys.executable,
        pass_env: Sequence[str] = (),
        auto_preload: bool = True,
        logger: Any = None,
    ) -> None:
        """`state_dir` holds a folder for each launch. `runtime_dir` holds the sockets, so its path must be short.
        `marker` is the id of the data folder: processes carry it, so that two folders never touch each other's.
        `preload` names modules to import in each zygote besides the SDK's; never user code, and nothing that starts
        threads. `adapter` is the path of a file whose `install` function changes the SDK in task processes (and that
        runs a command of the SDK when it is the script itself). `interpreter_env` is added to the environment of the
        zygotes. With no server for `orphan_seconds`, a zygote without children ends; one without launches for
        `zygote_idle` seconds too, except that of `interpreter`. `pass_env` names more of the server's variables to
        pass to launches. For `auto_preload`, see preloading.py."""
        self.confinement: Confinement | None = None
        """Set before `start`."""
        self._host_env = variables.host_variables(pass_env)
        self._sockets = PrivateFolder(runtime_dir)
        self._scratch = Scratch(marker)
        self._zygote_idle = zygote_idle
        self._interpreter = interpreter
        self._state_dir = state_dir
        self._runtime_dir = runtime_dir
        self._marker = marker
        self._budget = Budget(budget or BudgetSettings.of_this_computer())
        self._kept_work = kept_work
        self._log = logger or structlog.get_logger("wingbeat.machine")
        self._zygotes = Zygotes(
            runtime_dir,
            marker=marker,
            mode=mode if host.LINUX else "spawn",
            preload=preload or [],
            adapter=adapter,
            interpreter_env={**self._host_env, **(interpreter_env or {})},
            orphan_seconds=orphan_seconds,
            on_event=self._zygote_event,
            on_lost=self._zygote_lost,
            logger=self._log,
        )
        self._auto_preload = auto_preload and mode != "spawn" and host.LINUX
        self._warm = WarmPool(self._zygotes, self._budget, self._scratch, self._started_up, self._log)
        self._preloading = Preloading(self._warm, zygote_idle)
        self._killer = Killer(marker)
        self._memory = MemoryLimits(memory_limits, marker, self._log)
        self._launches: dict[str, Launch] = {}
        self._by_action: dict[ActionId, set[str]] = defaultdict(set)
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._waiting: set[ActionId] = set()
        self.turns = ConcurrencySlots(self._budget, self._admit, self._news_of)
        self._callbacks: list[Callable[[ActionId], None]] = []
        self._changed: set[ActionId] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._watcher: asyncio.Task[None] | None = None
        self._stopping = False
        self._unseen: dict[str, str] = {}
        self._lost: Counter[ActionId] = Counter()
        """How often in a row actions were lost with their zygote."""
        self._unwritten: dict[str, Launch] = {}
        self._ahead: set[str] = set()
        self._no_room = False
        """Nothing was admitted at the last try, because the disk was full."""

    # - life -

    async def start(self) -> None:
        self._state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._state_dir.chmod(0o700)
        self._sockets.ensure()
        self._zygotes.path(sys.executable)  # says now if the runtime folder's path is too long
        self._memory.choose()
        listed: dict[str, tuple[Zygote, dict[str, Any]]] = {}
        for zygote in await self._zygotes.adopt():
            try:
                answer = await zygote.request("list")
            except ZygoteError:
                continue
            for child in answer["children"]:
                listed[child["token"]] = (zygote, child)
        orphans = []
        tokens = await asyncio.to_thread(all_tokens, self._state_dir)
        for token in listed.keys() - tokens:
            listed[token][0].forget(token)  # the server before had no time to say so
        for token in tokens:
            launch = await self._recall(token, listed.get(token))
            if launch is not None:
                orphans.append(launch)
        if orphans:
            await asyncio.gather(*(self._end_orphan(launch) for launch in orphans))
        self._memory.sweep(set(self._launches))
        await asyncio.to_thread(self._scratch.sweep, tokens)
        self._watcher = supervise("memory watchdog", self._watch_memory)

    async def stop(self, *, keep: bool) -> None:
        self._stopping = True
        if not keep:
            running = [token for token, launch in self._launches.items() if launch.state not in _ENDED]
            ends = [asyncio.create_task(self.kill(token, why="shutdown")) for token in running]
            if ends:
                done, late = await asyncio.wait(ends, timeout=STOP_SECONDS)
                for task in late:
                    task.cancel()
                for failed in [task for task in done if task.exception() is not None]:
                    self._log.error("stop_failed", exc_info=failed.exception())
        for task in [*self._tasks, *([self._watcher] if self._watcher else [])]:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._warm.close()
        await self._zygotes.close(end=not keep)
        await self._killer.close()
        self._sockets.close()
        await asyncio.to_thread(self._scratch.sweep, [launch.spec.token for launch in self._live()])
        if not keep:
            self._memory.close()

    async def warm(self, interpreter: str) -> dict[str, Any]:
        """Start the zygote of an environment ahead of its first launch, and return what it says of itself: `mode`
        (`fork` or `spawn`), `why` it spawns, `sdk` and `python` versions. Raises LaunchError."""
        return (await self._zygote(interpreter)).hello

    async def no_redirects(self, interpreter: str, preload: Sequence[str] = ()) -> str:
        zygote = await self._zygote(interpreter, preload)
        try:
            return str((await zygote.request("redirects"))["why_not"])
        except ZygoteError as error:
            return str(error)

    async def _recall(self, token: str, listed: tuple[Zygote, dict[str, Any]] | None) -> Launch | None:
        """Take up one launch of an earlier server. Returned are those whose tree must be ended first."""
        facts = Facts(self._state_dir, token)
        request, claim, ended, kill = facts.request(), facts.claim(), facts.exit(), facts.kill()
        if request is None:
            if listed is None and claim is None:
                facts.remove(keep_work=False, kept=0)
            return None
        launch = Launch(spec=request.spec, facts=facts, state=ProcessState.UNKNOWN)
        if kill is not None:
            launch.killed, launch.out_of_memory = ("" if kill.out_of_memory else kill.why), kill.out_of_memory
        if ended is None and listed is not None and listed[1]["exit"]:
            ended = msgspec.convert(listed[1]["exit"], Exit)  # the disk was full
        if listed is not None and ended is None:
            self._know(launch)
            zygote, child = listed
            launch.zygote = zygote
            self._runs(launch, child["pid"], child["start"])
            self._budget.adopt(claim_of(launch.spec), devices_of(launch.spec))
            if kill is not None:
                self._spawn(self._end(launch, kill.grace))
            return None
        if ended is not None:
            self._know(launch)
            launch.pid, launch.start, launch.exit = ended.pid, ended.start, ended
            launch.zygote = listed[0] if listed else None
            return launch
        if claim is not None and claim.pid == 0:
            self._know(launch)
            self._set_ended(launch, ProcessState.EXITED, "it was cancelled before it started")
            return None
        if claim is not None or request.boot != boot_id():
            # With another boot the claim may have been lost with the power. Perhaps it ran: it must not run again.
            self._know(launch)
            if claim is not None:
                launch.pid, launch.start = claim.pid, claim.start
            return launch
        # Nothing was started. Only who asks for it again knows that it is still wanted, and has its secrets.
        return None

    async def _end_orphan(self, launch: Launch) -> None:
        if launch.exit is not None:
            await self._finish(launch, ProcessState.EXITED, "")
            return
        alive = is_alive(launch.pid, launch.start)
        why = (
            "it was terminated because its supervisor is gone"
            if alive
            else "it disappeared, and its exit status is unknown"
        )
        await self._finish(launch, ProcessState.LOST, why)

    async def tokens(self) -> list[str]:
        return sorted({*self._launches, *await asyncio.to_thread(all_tokens, self._state_dir)})

    # - launch -

    async def launch(self, spec: LaunchSpec) -> None:
        if not TOKEN.fullmatch(spec.token):
            raise LaunchError("InvalidToken", f"{spec.token!r} is not a valid launch name.")
        try:
            msgspec.to_builtins(spec)  # It is written to disk later, where no caller would see the error.
        except TypeError as error:
            raise LaunchError("InvalidLaunch", f"It cannot be started: {error}; give paths as str.") from None
        if why := impossible(spec.argv, {**spec.env, **spec.secret_env}):
            raise LaunchError("InvalidCommand", f"It cannot be started: {why}.")
        if (free := self._free()) < ROOM_BYTES:
            raise OSError(errno.ENOSPC, f"the disk is full, {size(free)} are free", str(self._state_dir))
        async with self._lock(spec.token):
            if spec.token not in self._launches:
                await self._accept(spec)

    @property
    def budget(self) -> Budget:
        return self._budget

    def _free(self) -> int:
        """Bytes on the disk that this user may still write."""
        return shutil.disk_usage(self._state_dir).free

    def _lock(self, token: str) -> asyncio.Lock:
        lock = self._locks.get(token)
        if lock is None:
            lock = self._locks[token] = asyncio.Lock()
        return lock

    async def _accept(self, spec: LaunchSpec) -> None:
        if self._lost[spec.action] >= APART_AFTER:
            spec = msgspec.structs.replace(spec, preload=(*spec.preload, f"{APART}{zlib.crc32(spec.token.encode()):x}"))
        if not os.access(spec.interpreter, os.X_OK) or not Path(spec.interpreter).is_file():
            raise LaunchError(
                "InterpreterNotFound",
                f"Python interpreter not found at {spec.interpreter}. Specify one that has the flyte package "
                "installed.",
            )
        claim, note = self._budget.fit(claim_of(spec))
        zygote = await self._zygote(spec.interpreter, spec.preload)
        if Path(spec.argv[0]).name in SDK_PROGRAMS and not zygote.hello.get("sdk"):
            raise LaunchError(
                "MissingPackage",
                f"The package flyte is not usable in {spec.interpreter}: "
                f"{zygote.hello.get('why') or 'it is not installed'}. "
                f"Install it: {extra_command('tasks', spec.interpreter)}",
            )
        if spec.secret_files and (problem := await self._why_unseen(SECRETS_FOLDER)):
            raise LaunchError(
                "SecretFilesUnsupported",
                f"It requests file secrets in {SECRETS_FOLDER}, but mount namespaces are not available on this "
                f"machine ({problem}). Use environment variables: flyte.Secret(key=..., as_env_var=...), and run it "
                "again: flyte run ...",
            )
        facts = Facts(self._state_dir, spec.token)
        launch = Launch(spec=spec, facts=facts, state=ProcessState.WAITING, note=note)
        self._know(launch)
        self._unwritten[spec.token] = launch
        self._budget.add(claim)
        self._admit()
        if launch.state is ProcessState.STARTING:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(launch.answered.wait(), QUICK_SECONDS)

    async def _zygote(self, interpreter: str, preload: Sequence[str] = ()) -> Zygote:
        self._sockets.ensure()
        try:
            return await self._zygotes.get(interpreter, preload)
        except ZygoteError as error:
            raise LaunchError(
                "InterpreterNotUsable", f"No process can be started with {interpreter}: {error}"
            ) from error

    async def _why_unseen(self, folder: str) -> str:
        """Why nothing can be shown there to one process alone; empty when it can. Found out once."""
        if not host.LINUX:
            return "mount namespaces need Linux"
        if folder not in self._unseen:
            with tempfile.TemporaryDirectory(dir=self._runtime_dir) as scratch:
                trial = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-I", str(SEEN), folder, f"{scratch}/view"), stdout=asyncio.subprocess.PIPE
                )
                said, _ = await trial.communicate()
            why = said.decode().strip() or ("" if trial.returncode == 0 else "the check could not be run")
            self._unseen[folder] = why
        return self._unseen[folder]

    def _admit(self) -> None:
        if self._stopping:
            return
        self._no_room = self._free() < ROOM_BYTES
        if self._no_room:
            return
        for admission in self._budget.admit():
            if admission.claim.bodiless:
                self.turns.grant(admission.claim.token)
                continue
            launch = self._launches.get(admission.claim.token)
            if launch is None or launch.state is not ProcessState.WAITING:
                self._budget.remove(admission.claim.token)
                continue
            launch.over_budget = admission.over_budget
            if self._budget.settings.gpus:
                launch.spec = with_devices(launch.spec, admission.devices)
            launch.state = ProcessState.STARTING
            asyncio.get_running_loop().call_later(QUICK_SECONDS, self._still_starting, launch)
            self._spawn(self._begin(launch))
        self._prepare()

    def _prepare(self) -> None:
        """Write the requests of those that come next, so that no CPU waits for the disk. Not of all: most of what waits
        would leave folders by the thousand, for nothing; who asked for it asks again after a restart."""
        while self._unwritten and len(self._ahead) < AHEAD:
            launch = self._unwritten[next(iter(self._unwritten))]
            self._ahead.add(launch.spec.token)
            self._write_request(launch)

    def _write_request(self, launch: Launch) -> asyncio.Task[None]:
        self._unwritten.pop(launch.spec.token, None)
        if launch.written is None:
            launch.written = asyncio.create_task(asyncio.to_thread(launch.facts.write_request, launch.spec))
            # Nobody may ask any more, when it was called off.
            launch.written.add_done_callback(lambda task: task.cancelled() or task.exception())
        return launch.written

    def _still_starting(self, launch: Launch) -> None:
        if launch.state is ProcessState.STARTING and not self._stopping:
            self._changes(launch)

    async def _begin(self, launch: Launch) -> None:
        spec = launch.spec
        self._ahead.discard(spec.token)
        crash_point("launch.before-request")
        try:
            await self._write_request(launch)
        except OSError as error:
            launch.written = None
            if error.errno in _NO_ROOM:
                self._wait_again(launch, error)
            else:
                await self._finish(launch, ProcessState.LOST, str(error))
            return
        crash_point("launch.after-request")
        if launch.killed:
            await self._refused(launch)
            return
        try:
            if spec.files:
                await asyncio.to_thread(lay_files, launch.facts.folder / "work", spec.files)
            self._sockets.ensure()
            env = self._environment(launch)
            warm, imports = await self._preloading.choose(launch, env) if self._auto_preload else (None, None)
            zygote = launch.zygote = warm or await self._zygotes.get(spec.interpreter, spec.preload)
            crash_point("launch.before-fork")
            answer = await zygote.request(
                "launch",
                token=spec.token,
                folder=str(launch.facts.folder),
                argv=spec.argv,
                env=env,
                imports=imports,
                masked=(*spec.masked, CREDENTIAL_VARIABLE) if CREDENTIAL_VARIABLE in env else spec.masked,
                hide=self.confinement.mounts(spec, launch.facts.folder) if self.confinement else None,
                interpreter=spec.interpreter,
                attempt=spec.attempt,
                log_path=spec.log_path,
                log_limit=spec.log_limit,
                cgroups=self._memory.enter(launch),
                secret_files=spec.secret_files,
                view=[] if spec.view and await self._why_unseen(AT_THE_TOP) else spec.view,
                ports=spec.ports,
            )
            crash_point("launch.after-fork")
        except Exception as error:
            if not isinstance(error, (ZygoteError, OSError)):
                self._log.exception("launch_failed", token=spec.token)
            # It may have forked before it died. Without the claim that child will not go on; with it, it is ended.
            await self._finish(launch, ProcessState.LOST, str(error))
            return
        if launch.finishing:
            return  # its end was told before the answer
        if answer["state"] in ("started", "known"):
            self._runs(launch, answer["pid"], answer["start"])
            if answer.get("ready"):
                self._budget.ready(spec.token)
            if answer.get("exit"):
                launch.exit = msgspec.convert(answer["exit"], Exit)
                await self._finish(launch, ProcessState.EXITED, "")
                return
            if launch.note:
                await self._note(launch, launch.note)
            if warm and spec.token.startswith(APP_TOKEN):
                await self._note(launch, launch.imports)
            if launch.over_budget:
                await self._note(launch, self._budget.reason(spec.token))
        else:
            await self._refused(launch)

    def _environment(self, launch: Launch) -> dict[str, str]:
        """Also creates its temporary folder. Raises OSError."""
        spec, defaults = launch.spec, dict(self._host_env)
        if spec.private_tmp:
            defaults["TMPDIR"] = str(self._scratch.create(spec.token))
        if spec.threads:
            defaults |= dict.fromkeys(variables.THREADS, str(min(spec.threads, math.ceil(self._budget.settings.cpus))))
        env = environment(launch, self._marker, defaults)
        return env | self.confinement.variables(spec) if self.confinement else env

    def _wait_again(self, launch: Launch, error: OSError) -> None:
        """Back into the queue, until `_watch_memory` has another look."""
        claim, _ = self._budget.fit(claim_of(launch.spec))
        self._budget.remove(claim.token)
        self._budget.add(claim)
        launch.state, launch.note = ProcessState.WAITING, f"it cannot be started now: {error.strerror}"
        self._no_room = True
        self._changes(launch)

    async def _refused(self, launch: Launch) -> None:
        """Someone else holds the claim: we, having called it off, or an earlier child that is gone."""
        if launch.killed:
            await self._call_off(launch.facts)  # it was ended before it had made its claim, and nobody may make it now
        claim = launch.facts.claim()
        if claim is not None and claim.pid == 0:
            await self._finish(launch, ProcessState.EXITED, "it was cancelled before it started")
        elif claim is None:
            await self._finish(launch, ProcessState.LOST, "its setup failed; check its log")
        else:
            launch.pid, launch.start = claim.pid, claim.start
            await self._finish(launch, ProcessState.LOST, "it was started earlier, and its exit status is unknown")

    # - what the zygotes tell -

    def _zygote_event(self, zygote: Zygote, message: dict[str, Any]) -> None:
        token = message["token"]
        launch = self._launches.get(token)
        event = message["event"]
        if launch is None:
            if event == "ready":
                self._spawn(self._discover(zygote, message))
            return
        if event == "ready":
            self._started_up(token)
        elif event == "imports":
            self._preloading.learn(launch, message["report"])
            if launch.imports:
                self._changes(launch)
                if token.startswith(APP_TOKEN):
                    self._spawn(self._note(launch, launch.imports))
        elif event == "listens":
            self._changes(launch)
        elif event == "refused":
            self._spawn(self._refused(launch))
        elif event == "exit":
            launch.zygote = zygote
            launch.exit = msgspec.convert(message["exit"], Exit)
            launch.pid, launch.start = launch.exit.pid, launch.exit.start
            self._spawn(self._finish(launch, ProcessState.EXITED, ""))

    def _started_up(self, token: str) -> None:
        """Free its start-up slot."""
        self._budget.ready(token)
        self._admit()

    async def _discover(self, zygote: Zygote, message: dict[str, Any]) -> None:
        """A request that an earlier server sent, and that the zygote read only now."""
        async with self._lock(message["token"]):
            if message["token"] not in self._launches:
                await self._recall(message["token"], (zygote, {**message, "exit": None}))

    def _zygote_lost(self, zygote: Zygote) -> None:
        if self._stopping:
            return
        if not zygote.retired:
            self._log.error("zygote_lost", socket=str(zygote.path), pid=zygote.hello.get("pid"))
        for launch in list(self._launches.values()):
            if launch.zygote is zygote and launch.state in _RUNNING and launch.exit is None:
                self._lost[launch.spec.action] += 1
                self._spawn(self._finish(launch, ProcessState.LOST, "it was terminated because its supervisor died"))

    def _runs(self, launch: Launch, pid: int, start: int) -> None:
        launch.pid, launch.start = pid, start
        claim = launch.facts.claim()
        at = claim.at if claim and claim.pid == pid else None
        launch.started_at = dt.datetime.fromtimestamp(at, dt.UTC) if at else dt.datetime.now(dt.UTC)
        self._memory.find_again(launch)
        self._change(launch, ProcessState.RUNNING)

    # - the end -

    async def _finish(self, launch: Launch, state: ProcessState, reason: str) -> None:
        """The first process has ended or is given up: end what is left of the tree, then say so. Only then, so that
        no second attempt runs beside remains of the first."""
        if launch.finishing or launch.state in _ENDED:
            return
        launch.finishing = True
        at_its_end = launch.exit.free if launch.exit is not None else None
        launch.disk_full = min(self._free(), ROOM_BYTES if at_its_end is None else at_its_end) < ROOM_BYTES
        if state is ProcessState.LOST:
            await self._call_off(launch.facts)
        if state is ProcessState.LOST or launch.exit is None or launch.exit.strays or launch.ending:
            await self._killer.end(self._memory.root(launch), grace=0.0)
        if state is ProcessState.LOST:
            late = launch.facts.exit()
            if late is not None:
                state, reason, launch.exit = ProcessState.EXITED, "", late
        try:
            self._memory.leave(launch)
        except OSError as error:
            self._log.warning("cgroup_not_left", token=launch.spec.token, error=str(error))
        if launch.exit is not None:
            launch.started_at = dt.datetime.fromtimestamp(launch.exit.started_at, dt.UTC)
        if reason:
            await self._note(launch, reason)
        self._set_ended(launch, state, reason)
        self._admit()

    async def _call_off(self, facts: Facts) -> None:
        """As `Facts.call_off`, tried until the disk takes it: a launch that is given up must never start after all."""
        told = False
        while True:
            try:
                facts.call_off()
                return
            except OSError as error:
                if not told:
                    self._log.error("cannot_call_off", token=facts.token, error=str(error))
                told = True
            await asyncio.sleep(CALL_OFF_SECONDS)

    def _set_ended(self, launch: Launch, state: ProcessState, reason: str) -> None:
        self._unwritten.pop(launch.spec.token, None)
        self._ahead.discard(launch.spec.token)
        self._budget.remove(launch.spec.token)
        self._preloading.ended(launch.spec.token)
        if state is ProcessState.EXITED:
            self._lost.pop(launch.spec.action, None)
        # What this attempt waited for says nothing of the next.
        self._waiting.discard(launch.spec.action)
        launch.reason = reason
        launch.ended.set()
        self._change(launch, state)

    async def kill(self, token: str, *, why: str, grace: float = 5.0) -> None:
        async with self._lock(token):
            launch = self._launches.get(token)
            if launch is None:
                facts = Facts(self._state_dir, token) if TOKEN.fullmatch(token) else None
                if facts is not None and facts.folder.is_dir():
                    # Asked for before a restart and never again: nothing may start it now.
                    facts.write_kill(why)
                    await self._call_off(facts)
                    await self._killer.end(Root(token=token), grace=grace)
                return
        if launch.state in _ENDED:
            return
        if not launch.killed:
            launch.killed = why
            await asyncio.to_thread(launch.facts.write_kill, why, grace=grace)
        if launch.state is ProcessState.WAITING:
            await self._call_off(launch.facts)
            self._set_ended(launch, ProcessState.EXITED, "it was cancelled before it started")
            self._admit()
            return
        await self._note(launch, f"terminating: {why}")
        await self._end(launch, grace)

    async def _end(self, launch: Launch, grace: float) -> None:
        launch.ending = True
        if launch.state is ProcessState.STARTING:
            # Either the child has made its claim, or it never will. Which of these, the zygote is about to say.
            await self._call_off(launch.facts)
            self._warm.release(launch.spec.token)
            with contextlib.suppress(TimeoutError):
                # A server that stops waits for no zygote that is stuck.
                await asyncio.wait_for(launch.answered.wait(), PROMPT_SECONDS if self._stopping else None)
        await self._killer.end(self._memory.root(launch), grace=grace)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(launch.ended.wait(), EXIT_SECONDS)
        if launch.state not in _ENDED:
            await self._finish(
                launch, ProcessState.LOST, "it was terminated, and its supervisor reported no exit status"
            )
        await launch.ended.wait()

    async def forget(self, token: str, *, keep_work: bool = False) -> None:
        launch = self._launches.get(token)
        if launch is not None and launch.state not in _ENDED:
            raise RuntimeError(f"{token} has not ended ({launch.state}), so it cannot be forgotten")
        if launch is not None:
            del self._launches[token]
            self._by_action[launch.spec.action].discard(token)
            if not self._by_action[launch.spec.action]:
                del self._by_action[launch.spec.action]
            if launch.zygote is not None:
                launch.zygote.forget(token)
        if TOKEN.fullmatch(token):
            await asyncio.to_thread(self._remove_folders, token, keep_work)

    def _remove_folders(self, token: str, keep_work: bool) -> None:
        self._scratch.remove(token)
        Facts(self._state_dir, token).remove(keep_work=keep_work, kept=self._kept_work)

    # - memory -

    async def _watch_memory(self) -> None:
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            if self._no_room:
                self._admit()
            self._stop_idle()
            self._preloading.maintain()
            running = [x for x in self._launches.values() if x.state is ProcessState.RUNNING and not x.ending]
            try:
                over = await self._memory.look(running)
            except OSError as error:
                self._log.warning("memory_watch_failed", error=str(error))
                continue
            for launch in over:
                if launch.state is ProcessState.RUNNING and not launch.ending:
                    self._spawn(self._end_out_of_memory(launch))

    def _stop_idle(self) -> None:
        live = self._live()
        wanted = {(x.spec.interpreter, x.spec.preload) for x in live}
        paths = {self._zygotes.path(interpreter, preload) for interpreter, preload in wanted}
        busy = {x.zygote for x in live if x.zygote is not None}
        busy |= {zygote for zygote in self._zygotes.all() if zygote.path in paths}
        self._zygotes.stop_idle(busy, after=self._zygote_idle, spare=self._interpreter)

    def _live(self) -> list[Launch]:
        return [launch for launch in self._launches.values() if launch.state not in _ENDED]

    async def _end_out_of_memory(self, launch: Launch) -> None:
        launch.ending = launch.out_of_memory = True
        launch.facts.write_kill("out of memory", out_of_memory=True)
        await self._note(launch, out_of_memory(launch.spec))
        await self._end(launch, 0.0)

    # - looking -

    async def observe(self, token: str) -> ProcessStatus:
        launch = self._launches.get(token)
        if launch is None:
            return ProcessStatus(state=ProcessState.UNKNOWN)
        reason = launch.reason
        if launch.state is ProcessState.WAITING or (launch.over_budget and launch.state in _RUNNING):
            reason = self._budget.reason(token)
        if launch.note:
            reason = f"{reason}; {launch.note}" if reason else launch.note
        return status_of(launch, reason)

    async def listening(self, token: str) -> list[int]:
        launch = self._launches.get(token)
        if launch is None or launch.state not in _RUNNING:
            return []
        root = self._memory.root(launch)
        return await asyncio.to_thread(
            lambda: host.listening_ports(x.pid for x in ProcessTable.read(self._marker).tree(root))
        )

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        if waiting:
            self._waiting.add(action)
        else:
            self._waiting.discard(action)
        for token in self._by_action.get(action, ()):
            self._budget.set_waiting(token, waiting)
        self.turns.set_waiting(action, waiting)
        if waiting:
            self._admit()

    def on_change(self, callback: Callable[[ActionId], None]) -> None:
        self._callbacks.append(callback)

    async def wait_ended(self, token: str) -> ProcessStatus:
        """Wait until a launch has ended, and return its status; at once for one that is unknown."""
        launch = self._launches.get(token)
        if launch is not None:
            await launch.ended.wait()
        return await self.observe(token)

    # - helpers -

    def _know(self, launch: Launch) -> None:
        self._launches[launch.spec.token] = launch
        self._by_action[launch.spec.action].add(launch.spec.token)

    def _change(self, launch: Launch, state: ProcessState) -> None:
        if state is launch.state:
            return
        launch.state = state
        if state not in (ProcessState.WAITING, ProcessState.STARTING):
            launch.answered.set()
        if state in _RUNNING and launch.spec.action in self._waiting:
            self._budget.set_waiting(launch.spec.token, True)
        self._changes(launch)

    def _changes(self, launch: Launch) -> None:
        self._news_of(launch.spec.action)

    def _news_of(self, action: ActionId) -> None:
        """Have those told who asked for changes."""
        if not self._changed:
            asyncio.get_running_loop().call_soon(self._tell)
        self._changed.add(action)

    def _tell(self) -> None:
        changed, self._changed = self._changed, set()
        for action in changed:
            for callback in self._callbacks:
                try:
                    callback(action)
                except Exception:
                    self._log.exception("on_change_failed", action=str(action))

    async def _note(self, launch: Launch, text: str) -> None:
        """A line of ours in the log of the launch, by its zygote while that writes there, else by us."""
        written = False
        if launch.zygote is not None and not launch.zygote.lost:
            with contextlib.suppress(ZygoteError):
                answer = await launch.zygote.request("note", timeout=PROMPT_SECONDS, token=launch.spec.token, text=text)
                written = answer["written"]
        if not written:
            with contextlib.suppress(OSError):
                await asyncio.to_thread(append_note, launch.spec.log_path, text)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            self._log.error("machine_task_failed", exc_info=task.exception())
