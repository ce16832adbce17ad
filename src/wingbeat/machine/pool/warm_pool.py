"""Warm zygotes, which have libraries preloaded: starting them, and evicting them to stay within memory."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable
from typing import Any

import msgspec
import psutil

from wingbeat.machine.forkserver.loading import Step
from wingbeat.machine.forkserver.stamps import changed
from wingbeat.machine.pool.zygotes import START_SECONDS, Zygote, ZygoteError, Zygotes
from wingbeat.machine.protocol import Scope
from wingbeat.machine.system import host
from wingbeat.machine.system.scratch import Scratch
from wingbeat.scheduling.budget import Budget, size

MAX_ZYGOTES = 12
MAX_STARTING = 2
BUDGET_SHARE = 0.25
"""Of the memory budget, for all warm zygotes together."""
MAX_MEMORY = 2 << 30
LOW_MEMORY = 0.05
"""With less than this share of the machine's memory available, idle ones are evicted."""
RECHECK_SECONDS = 1.0
"""Between checks for library files that were edited in place. Installs are noticed at every launch."""
APPLIED_BY_CHILD = ("PYTHONPATH", "PYTHONIOENCODING")
_ABANDONED = "the start of their warm zygote was cancelled for other work"


class Recipe(msgspec.Struct, frozen=True):
    """Launches share a warm zygote only if all of this is equal."""

    interpreter: str
    preload: tuple[str, ...]
    scope: tuple[str, ...]
    env: frozenset[tuple[str, str]]
    steps: tuple[Step, ...] = ()
    sandbox: Scope | None = None


class Warm(msgspec.Struct, kw_only=True):
    zygote: Zygote
    packages: frozenset[str]
    stamps: dict[str, int]
    memory: int
    idle_seconds: float
    used: float = msgspec.field(default_factory=time.monotonic)
    checked: float = msgspec.field(default_factory=time.monotonic)

    def usable(self) -> bool:
        if time.monotonic() - self.checked >= RECHECK_SECONDS:
            self.checked = time.monotonic()
            if changed(self.stamps):
                return False
        return self.zygote.usable()


class NotWarm(Exception):
    def __init__(self, reason: str, *, lasting: bool = True, excluded: dict[str, str] | None = None) -> None:
        super().__init__(reason)
        self.lasting = lasting
        self.excluded = excluded or {}
        """The modules that failed the trial import. A recording without them may succeed."""


def _memory(pid: int) -> int:
    """With its descendants: in a sandbox, one of them holds the libraries."""
    try:
        return sum(map(host.used_memory, [pid, *(each.pid for each in psutil.Process(pid).children(recursive=True))]))
    except psutil.Error as error:
        raise ZygoteError("the zygote exited") from error


class WarmPool:
    def __init__(
        self, zygotes: Zygotes, budget: Budget, scratch: Scratch, on_wait: Callable[[str], None], logger: Any
    ) -> None:
        """`on_wait(token)` is called when a launch has to wait for a zygote to start."""
        self._zygotes = zygotes
        self._budget = budget
        self._scratch = scratch
        self._on_wait = on_wait
        self._log = logger
        self._limit = min(MAX_MEMORY, int(budget.settings.memory * BUDGET_SHARE))
        self._ready: dict[Recipe, Warm] = {}
        self._starting: dict[Recipe, asyncio.Task[Warm]] = {}
        self._users: dict[str, Recipe] = {}
        self._waiting: dict[str, asyncio.Event] = {}
        self._evicted: set[Recipe] = set()
        self._importing: dict[Recipe, Zygote] = {}
        """The starting zygotes whose process is up."""
        self._abandoned: set[Recipe] = set()

    async def get(self, recipe: Recipe, token: str, idle_seconds: float) -> Warm:
        """The zygote is not evicted until `release(token)`. Raises NotWarm."""
        if recipe in self._ready and not self._ready[recipe].usable():
            self._evict(recipe, "its code changed or it exited")
        if obstacle := self.prepare(recipe, idle_seconds):
            raise NotWarm(obstacle, lasting=False)
        self._users[token] = recipe
        if recipe not in self._importing:
            self._abandoned.discard(recipe)
        if recipe in self._ready:
            return self._ready[recipe]
        starting = self._starting[recipe]
        woken = self._waiting[token] = asyncio.Event()
        starting.add_done_callback(lambda _: woken.set())
        self._on_wait(token)
        await woken.wait()
        if not starting.done():
            raise NotWarm("the launch was cancelled", lasting=False)
        return starting.result()

    def prepare(self, recipe: Recipe, idle_seconds: float, failed: Callable[[NotWarm], None] = lambda _: None) -> str:
        """Start it in the background if needed. Returns why that is not possible now, if so."""
        if recipe in self._ready or recipe in self._starting:
            return ""
        busy = [self._ready[each].memory for each in self._ready.keys() & self._users.values()]
        if len(busy) + len(self._starting) >= MAX_ZYGOTES or sum(busy) + max(busy, default=0) > self._limit:
            return "the pool of warm zygotes is full, and all are busy"
        if len(self._starting) >= MAX_STARTING:
            return f"{MAX_STARTING} other warm zygotes are starting"
        task = self._starting[recipe] = asyncio.create_task(self._start(recipe, idle_seconds), name="warm-zygote")

        def done(_: object) -> None:  # Nobody may be waiting.
            if not task.cancelled() and isinstance(error := task.exception(), NotWarm):
                failed(error)

        task.add_done_callback(done)
        return ""

    def abandon(self, recipe: Recipe) -> None:
        """Stop starting it, unless a launch waits for it."""
        if recipe in self._starting and recipe not in self._users.values():
            self._abandoned.add(recipe)
            if recipe in self._importing:
                self._zygotes.kill(self._importing[recipe])

    def discard(self, token: str) -> None:
        """Evict the zygote that this launch was forked from."""
        if self._users.get(token) in self._ready:
            self._evict(self._users[token], "a file that its libraries read has changed")

    def touch(self, recipe: Recipe) -> None:
        if recipe in self._ready:
            self._ready[recipe].used = time.monotonic()

    def release(self, token: str) -> None:
        """Also ends its wait in `get`."""
        if token in self._waiting:
            self._waiting.pop(token).set()
        if token in self._users:
            self.touch(self._users.pop(token))

    def trim(self) -> set[Recipe]:
        """Evict what is idle or in the way. Returns all that were evicted for these reasons since the last call."""
        self.make_room()
        evicted, self._evicted = self._evicted, set()
        return evicted

    def make_room(self, incoming: int = 0) -> None:
        """Least recently used first. Idle zygotes get only what tasks and apps leave of the budget; a busy one is
        covered by the requests of its tasks, which share its pages instead of importing their own."""
        idle = sorted(self._ready.keys() - self._users.values(), key=lambda recipe: self._ready[recipe].used)
        if not idle:
            return
        machine = psutil.virtual_memory()
        spare = self._budget.settings.memory - self._budget.used().memory
        for recipe in idle:
            warm = self._ready[recipe]
            if time.monotonic() - warm.used > warm.idle_seconds:
                reason = "idle"
            elif not self._fits(incoming):
                reason = "the pool is full"
            elif sum(self._ready[each].memory for each in idle if each in self._ready) > spare:
                reason = "tasks need its memory"
            elif machine.available < machine.total * LOW_MEMORY:
                reason = "the machine is low on memory"
            else:
                continue
            self._evict(recipe, reason)
            self._evicted.add(recipe)

    def _fits(self, incoming: int) -> bool:
        memory = sum(warm.memory for warm in self._ready.values()) + incoming
        return memory <= self._limit and len(self._ready) + bool(incoming) <= MAX_ZYGOTES

    def _evict(self, recipe: Recipe, reason: str) -> None:
        zygote = self._ready.pop(recipe).zygote
        self._log.info("warm_zygote_evicted", pid=zygote.hello["pid"], reason=reason)
        self._zygotes.retire(zygote)

    async def _start(self, recipe: Recipe, idle_seconds: float) -> Warm:
        zygote, name = None, f"+warm-{secrets.token_hex(8)}"
        try:
            env = {name: value for name, value in recipe.env if name not in APPLIED_BY_CHILD}
            if recipe.sandbox is None:
                env["TMPDIR"] = str(self._scratch.create(name))
            zygote = await self._zygotes.start_private(recipe.interpreter, recipe.preload, env, recipe.sandbox)
            zygote.cleanup = lambda: self._scratch.remove(name)
            self._importing[recipe] = zygote
            if recipe in self._abandoned:
                raise ZygoteError(_ABANDONED)
            answer = await zygote.request("preload", timeout=START_SECONDS, steps=recipe.steps)
            if excluded := answer["excluded"]:
                raise NotWarm(min(excluded.values()), excluded=excluded)
            memory = _memory(zygote.hello["pid"])
            if memory <= self._limit:
                self.make_room(memory)
            if not self._fits(memory):
                raise ZygoteError(f"they need {size(memory)}, and warm zygotes may use {size(self._limit)} in all")
        except (NotWarm, ZygoteError, OSError, asyncio.CancelledError) as error:
            if zygote is not None:
                self._zygotes.kill(zygote)
            self._scratch.remove(name)
            if isinstance(error, NotWarm | asyncio.CancelledError):
                raise
            if recipe in self._abandoned:
                raise NotWarm(_ABANDONED, lasting=False) from error
            raise NotWarm(str(error).removeprefix("Unforkable: ")) from error
        finally:
            del self._starting[recipe]
            self._importing.pop(recipe, None)
            self._abandoned.discard(recipe)
        self._log.info("warm_zygote_ready", pid=zygote.hello["pid"], memory=memory)
        self._ready[recipe] = Warm(
            zygote=zygote,
            packages=frozenset(answer["packages"]),
            stamps=answer["stamps"],
            memory=memory,
            idle_seconds=idle_seconds,
        )
        return self._ready[recipe]

    async def close(self) -> None:
        for task in self._starting.values():
            task.cancel()
        await asyncio.gather(*self._starting.values(), return_exceptions=True)
