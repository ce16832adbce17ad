"""This computer as a `Machine`. It assembles `launch/` and `pool/`, and turns calls and zygote messages into events."""

from __future__ import annotations

import asyncio
import errno
import shutil
import sys
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Literal
from weakref import WeakValueDictionary

import msgspec
import structlog

from wingbeat.concurrency.supervisor import cancel, supervise
from wingbeat.machine.budget import BudgetSettings
from wingbeat.machine.launch import variables
from wingbeat.machine.launch.admission import Admitter, claim_of
from wingbeat.machine.launch.confinement import Confinement
from wingbeat.machine.launch.conflicts import port_conflicts
from wingbeat.machine.launch.executor import QUICK_SECONDS, Executor, wait
from wingbeat.machine.launch.facts import TOKEN, Exit, Facts, all_tokens
from wingbeat.machine.launch.handle import Handle
from wingbeat.machine.launch.lifecycle import ROOM_BYTES, Evidence, Launch, Lost, On, Terminate, recover
from wingbeat.machine.launch.masks import LogMasks
from wingbeat.machine.launch.memory import MemoryLimits
from wingbeat.machine.launch.spawner import Spawner
from wingbeat.machine.pool.preloading import Preloading
from wingbeat.machine.pool.sandboxes import Sandboxes
from wingbeat.machine.pool.warm_pool import WarmPool
from wingbeat.machine.pool.zygotes import Zygote, ZygoteError, Zygotes
from wingbeat.machine.protocol import (
    APP_TOKEN,
    ChangeCallbacks,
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
from wingbeat.machine.system.usage import TreeUsage, measure
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget, size
from wingbeat.scheduling.claim import Claim

WATCH_SECONDS = 0.5
"""The period of the memory watchdog and other housekeeping."""
STOP_SECONDS = 30.0
"""How long a stop waits for processes to exit. The next start cleans up the rest."""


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
        sandboxes: Sandboxes | None = None,
        preload_untested: bool = False,
        awaits: Callable[[Claim, Claim], bool] | None = None,
        confinement: Confinement | None = None,
    ) -> None:
        """`state_dir` holds a folder for each launch. `runtime_dir` holds the sockets, so its path must be short.
        `marker` is the id of the data folder: processes carry it, so that two folders never touch each other's.
        `preload` names modules to import in each zygote besides the SDK's; never user code, and nothing that starts
        threads. `adapter` is the path of a file whose `install` function changes the SDK in task processes (and that
        runs a command of the SDK when it is the script itself). `interpreter_env` is added to the environment of the
        zygotes. With no server for `orphan_seconds`, a zygote without children ends; one without launches for
        `zygote_idle` seconds too, except that of `interpreter`. `pass_env` names more of the server's variables to
        pass to launches. For `auto_preload`, see pool/preloading.py. With `sandboxes`, every launch runs in one.
        `awaits` is for the `Budget`."""
        self.confinement = confinement
        self._state_dir = state_dir
        self._marker = marker
        self._sandboxed = sandboxes is not None
        self._kept_work = kept_work
        self._zygote_idle = zygote_idle
        self._interpreter = interpreter
        self._log = logger or structlog.get_logger("wingbeat.machine")
        self._changes = ChangeCallbacks()
        self._launches: dict[str, Handle] = {}
        self.masks = LogMasks(self._launches, lambda handle, event: self._executor.send(handle, event))
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._sockets = PrivateFolder(runtime_dir)
        self._scratch = Scratch(marker)
        self._memory = MemoryLimits(memory_limits, marker, self._log)
        self._admitter = Admitter(
            Budget(budget or BudgetSettings.of_this_computer(), awaits),
            lambda: self._free(),
            lambda handle, event: self._executor.send(handle, event),
            self._changes.notify,
        )
        self.turns = self._admitter.slots
        self.evictor = self._admitter.evictor
        host_env = variables.host_variables(pass_env)
        self._zygotes = Zygotes(
            runtime_dir,
            marker=marker,
            mode=mode if host.LINUX else "spawn",
            preload=preload or [],
            adapter=adapter,
            interpreter_env={**host_env, **(interpreter_env or {})},
            orphan_seconds=orphan_seconds,
            on_event=self._on_zygote_message,
            on_lost=self._on_zygote_lost,
            logger=self._log,
            sandboxes=sandboxes,
        )
        self._warm = WarmPool(self._zygotes, self.budget, self._scratch, self._admitter.ready, self._log)
        self._preloading = Preloading(
            self._warm,
            zygote_idle,
            enabled=auto_preload and mode != "spawn" and host.LINUX,
            untested=preload_untested,
            file=state_dir / "+imports.json",
        )
        self._spawner = Spawner(
            self._zygotes,
            self._preloading,
            self._memory,
            self.budget,
            self._sockets,
            self._scratch,
            host_env,
            marker,
            lambda: self.confinement,
            self.masks,
            sandboxes,
        )
        self._executor: Executor = Executor(
            self._admitter, self._spawner, Killer(marker), self._changes.notify, self._log
        )

    @property
    def budget(self) -> Budget:
        return self._admitter.budget

    async def start(self) -> None:
        self._state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._state_dir.chmod(0o700)
        self._sockets.ensure()
        self._zygotes.path(sys.executable)  # fails now if the runtime folder's path is too long
        self._memory.choose()
        self._zygotes.use_cgroup(self._memory.fork_server_group())
        children: dict[str, tuple[Zygote, dict[str, Any]]] = {}
        for zygote in await self._zygotes.adopt():
            try:
                children |= {child["token"]: (zygote, child) for child in (await zygote.request("list"))["children"]}
            except ZygoteError:
                continue
        tokens = await asyncio.to_thread(all_tokens, self._state_dir)
        for token in children.keys() - tokens:
            children[token][0].forget(token)  # the previous server removed its folder, and then stopped
        cleanups = [self._recover(token, *children.get(token, (None, {}))) for token in tokens]
        await asyncio.gather(*filter(None, cleanups))
        self._memory.sweep(set(self._launches))
        await asyncio.to_thread(self._scratch.sweep, tokens)
        self._executor.tasks.add(supervise("memory watchdog", self._watch))
        if self.budget.settings.gpus:
            self._executor.tasks.add(supervise("GPU eviction", self.evictor.run))

    def _recover(self, token: str, zygote: Zygote | None, child: dict[str, Any]) -> asyncio.Task[None] | None:
        """Resume a launch of an earlier server. Returns its cleanup task, if it is over."""
        facts = Facts(self._state_dir, token)
        request, claim = facts.request(), facts.claim()
        if request is None:
            if zygote is None and claim is None:
                facts.remove(keep_work=False, kept=0)
            return None
        handle = Handle(Launch(spec=request.spec), facts, zygote)
        evidence = Evidence(
            claim=claim,
            exit=facts.exit() or msgspec.convert(child.get("exit"), Exit | None),  # no file if the disk was full
            kill=facts.kill(),
            child=handle.started(child["pid"], child["start"]) if child else None,
            alive=claim is not None and is_alive(claim.pid, claim.start),
            rebooted=request.boot != boot_id(),
        )
        if (step := recover(request.spec, evidence)) is None:
            return None
        handle.rebooted = evidence.rebooted
        handle.other_isolation = (evidence.alive or bool(child)) and handle.sandboxed != self._sandboxed
        self._launches[token] = handle
        task = self._executor.run(handle, step)
        return task if handle.launch.outcome else None

    async def stop(self, *, keep: bool) -> None:
        self._admitter.stopping = True
        if not keep and (live := self._live()):
            kills = [self._executor.background(self.kill(each.spec.token, why="shutdown")) for each in live]
            await asyncio.wait(kills, timeout=STOP_SECONDS)
        await cancel(*self._executor.tasks)
        self._preloading.save()
        await self._warm.close()
        await self._zygotes.close(end=not keep)
        await self._executor.killer.close()
        self._sockets.close()
        await asyncio.to_thread(self._scratch.sweep, [each.spec.token for each in self._live()])
        if not keep:
            self._memory.close()

    async def warm(self, interpreter: str) -> dict[str, Any]:
        """Start the zygote of an environment ahead of its first launch, and return its description: `mode` (`fork` or
        `spawn`), `why` it spawns, and the `sdk` and `python` versions. Raises LaunchError."""
        return (await self._spawner.zygote(interpreter)).hello

    async def no_redirects(self, interpreter: str, preload: Sequence[str] = ()) -> str:
        zygote = await self._spawner.zygote(interpreter, preload)
        try:
            return str((await zygote.request("redirects"))["why_not"])
        except ZygoteError as error:
            return str(error)

    async def tokens(self) -> list[str]:
        return sorted({*self._launches, *await asyncio.to_thread(all_tokens, self._state_dir)})

    def busy_projects(self) -> set[str]:
        return {handle.spec.owner[1] for handle in self._executor.census.representatives()}

    def tasks_with_other_isolation(self) -> int:
        """How many adopted tasks and reusable workers still run under another `--isolation`."""
        return sum(each.other_isolation and not each.spec.token.startswith(APP_TOKEN) for each in self._live())

    def action_of(self, token: str) -> ActionId | None:
        handle = self._launches.get(token)
        return handle.spec.action if handle else None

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
            if spec.token in self._launches:
                return
            spec = self._admitter.with_limits(self._spawner.resolve(spec))
            _, note = self.budget.fit(claim_of(spec))
            await self._spawner.check(spec)
            launch = Launch(spec=spec, state=ProcessState.WAITING, note=note)
            handle = self._launches[spec.token] = Handle(launch, Facts(self._state_dir, spec.token))
            self._executor.census.update(handle)
            self._admitter.enqueue(handle)
            self._admitter.admit()
            if handle.launch.state is ProcessState.STARTING:
                await wait(handle.forked, QUICK_SECONDS)

    async def kill(self, token: str, *, why: str, grace: float = 5.0) -> None:
        async with self._lock(token):
            handle = self._launches.get(token)
            if handle is None and TOKEN.fullmatch(token) and (facts := Facts(self._state_dir, token)).folder.is_dir():
                # It was requested before a restart, and a zygote may still have that request in its socket.
                facts.write_kill(why)
                await self._executor.revoke_claim(facts)
                await self._executor.killer.end(Root(token=token), grace=grace)
        if handle is not None and not handle.launch.terminal:
            await asyncio.shield(self._executor.send(handle, Terminate(why, grace)))
            await handle.ended.wait()

    async def forget(self, token: str, *, keep_work: bool = False) -> None:
        if handle := self._launches.get(token):
            if not handle.launch.terminal:
                raise RuntimeError(f"{token} has not ended ({handle.launch.state}), so it cannot be forgotten")
            del self._launches[token]
            if handle.zygote is not None:
                handle.zygote.forget(token)
        if TOKEN.fullmatch(token):
            await asyncio.to_thread(self._remove_folders, token, keep_work)

    def _remove_folders(self, token: str, keep_work: bool) -> None:
        self._scratch.remove(token)
        Facts(self._state_dir, token).remove(keep_work=keep_work, kept=self._kept_work)

    async def observe(self, token: str) -> ProcessStatus:
        handle = self._launches.get(token)
        if handle and handle.launch.terminal and handle.conflict_checks:  # Nobody observes it again.
            await asyncio.wait(handle.conflict_checks)
        return handle.status(self.budget.reason(token)) if handle else ProcessStatus(state=ProcessState.UNKNOWN)

    def had_memory_kill(self, token: str) -> bool:
        handle = self._launches.get(token)
        return handle is not None and (handle.launch.out_of_memory or self._memory.had_kill(handle.spec))

    async def wait_ended(self, token: str) -> ProcessStatus:
        """Wait until a launch is terminal, and return its status. An unknown one returns at once."""
        if handle := self._launches.get(token):
            await handle.ended.wait()
        return await self.observe(token)

    async def listening(self, token: str) -> list[int]:
        handle = self._launches.get(token)
        if handle is None or not handle.launch.active:
            return []
        root = self._memory.root(handle.launch)
        table = await asyncio.to_thread(ProcessTable.read_launches, self._marker, [root])
        pids = [process.pid for process in table.tree(root)]
        return await asyncio.to_thread(host.listening_ports, pids)

    async def first_processes(self, token: str) -> list[int]:
        """Those of a launch that its others descend from. In a sandbox, they are no children of `ProcessStatus.pid`."""
        if (handle := self._launches.get(token)) is None:
            return []
        tree = (await asyncio.to_thread(ProcessTable.read, self._marker)).tree(self._memory.root(handle.launch))
        pids = {process.pid for process in tree}
        return [process.pid for process in tree if process.parent not in pids]

    async def usage(self, *, started_before: float) -> list[tuple[Launch, TreeUsage]]:
        """Measure running attempts and reusable workers. Of a container, only the engine's client would be seen."""
        launches = [
            launch
            for launch in (handle.launch for handle in self._executor.census.started())
            if launch.state is ProcessState.RUNNING
            and (launch.started_at or started_before) < started_before
            and (launch.spec.attempt or launch.spec.shared)
            and launch.spec.private_tmp
        ]
        if not launches:
            return []
        found = await asyncio.to_thread(measure, self._marker, [self._memory.root(launch) for launch in launches])
        return [(launch, found[launch.spec.token]) for launch in launches if launch.spec.token in found]

    async def memory_in_use(self, tokens: Collection[str]) -> dict[str, int]:
        """Bytes, for those of these launches that are running."""
        launches = (handle.launch for handle in self._executor.census.started())
        roots = [self._memory.root(x) for x in launches if x.spec.token in tokens and x.state is ProcessState.RUNNING]
        found = await asyncio.to_thread(measure, self._marker, roots) if roots else {}
        return {token: usage.memory for token, usage in found.items()}

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        self.budget.waits.mark(action, waiting)

    def on_change(self, callback: Callable[[ActionId], None]) -> None:
        self._changes.callbacks.append(callback)

    def _on_zygote_message(self, zygote: Zygote, message: dict[str, Any]) -> None:
        token = message["token"]
        match message["event"], self._launches.get(token):
            case "ready", None:
                self._executor.background(self._discover(zygote, message))
            case "ready", _:
                self._admitter.ready(token)
            case "imports", Handle() as handle:
                self._preloading.learn(handle, message["report"])
                if handle.imports:
                    self._changes.notify(handle.spec.action)
                    if token.startswith(APP_TOKEN):
                        self._executor.background(self._executor.note(handle, handle.imports))
            case "listens", Handle() as handle:
                self._changes.notify(handle.spec.action)
            case "bind_failed", Handle() as handle:
                handle.conflict_checks += (self._executor.background(self._report_conflicts(handle, message["ports"])),)
            case "terminating", Handle() as handle:
                handle.terminated = True
            case "refused", Handle() as handle:
                self._executor.send(handle, On.REFUSED)
            case "exit", Handle() as handle:
                handle.zygote = zygote
                self._executor.send(handle, msgspec.convert(message["exit"], Exit))

    async def _report_conflicts(self, handle: Handle, ports: list[int]) -> None:
        started = self._executor.census.started()
        others = [(x.spec, self._memory.root(x.launch)) for x in started if x is not handle and x.launch.active]
        for warning in await asyncio.to_thread(port_conflicts, self._marker, handle.spec, ports, others):
            if warning not in handle.warnings:
                handle.warnings += (warning,)
                self._changes.notify(handle.spec.action)
                await self._executor.note(handle, warning)

    async def _discover(self, zygote: Zygote, child: dict[str, Any]) -> None:
        """The zygote has only now read a request from an earlier server."""
        async with self._lock(child["token"]):
            if child["token"] not in self._launches:
                self._recover(child["token"], zygote, child)

    def _on_zygote_lost(self, zygote: Zygote) -> None:
        if self._admitter.stopping:
            return
        if not zygote.retired:
            self._log.error("zygote_lost", socket=str(zygote.path), pid=zygote.hello.get("pid"))
        for handle in self._executor.census.started():
            if handle.zygote is zygote and handle.launch.active and handle.launch.exit is None:
                self._spawner.lost_zygotes[handle.spec.action] += 1
                self._executor.send(handle, Lost("it was terminated because its supervisor died"))

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(WATCH_SECONDS)
            if self._admitter.paused:
                self._admitter.admit()
            live = self._executor.census.representatives()
            keys = {(x.spec.interpreter, x.spec.preload, self._spawner.scope(x.spec)) for x in live}
            paths = {self._zygotes.path(*key) for key in keys}
            busy = {x.zygote for x in live if x.zygote} | {each for each in self._zygotes.all() if each.path in paths}
            self._zygotes.stop_idle(busy, after=self._zygote_idle, spare=self._interpreter)
            self._preloading.maintain()
            running = {x.spec.token: x for x in live if x.launch.state is ProcessState.RUNNING}
            try:
                for token in await self._memory.over_limit([x.launch for x in running.values()]):
                    by_host = self._memory.is_host_kill(running[token].spec)
                    self._executor.send(running[token], On.HOST_OUT_OF_MEMORY if by_host else On.OUT_OF_MEMORY)
            except OSError as error:
                self._log.warning("memory_watch_failed", error=str(error))

    def _live(self) -> list[Handle]:
        return [handle for handle in self._launches.values() if not handle.launch.terminal]

    def _free(self) -> int:
        return shutil.disk_usage(self._state_dir).free

    def _lock(self, token: str) -> asyncio.Lock:
        return self._locks.setdefault(token, asyncio.Lock())
