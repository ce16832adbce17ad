"""Looks after one app: has replicas started and let go as `plan` says, and tells the data plane where they are."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import msgspec
import structlog

from wingbeat.apps.backend import AppId, Observation, ReplicaState, Revision, Scale
from wingbeat.apps.local import logs
from wingbeat.apps.local import state as files
from wingbeat.apps.local.autoscaler import Autoscaler
from wingbeat.apps.local.backoff import CrashLoopBackoff
from wingbeat.apps.local.commands import is_fixed, is_function
from wingbeat.apps.local.dataplane import DataPlane, Endpoint, Route
from wingbeat.apps.local.gpus import AppGpus
from wingbeat.apps.local.observed_status import Snapshot, observation, restart_status
from wingbeat.apps.local.plan import Member, View, plan
from wingbeat.apps.local.reach import parts, reached_like, route_of, tagged
from wingbeat.apps.local.replica import Replica
from wingbeat.apps.local.sessions import DrainingSessions
from wingbeat.apps.local.state import AppState, Instance
from wingbeat.apps.local.wording import stopped_text
from wingbeat.concurrency.supervisor import supervise
from wingbeat.scheduling.eviction import evictor_of
from wingbeat.sdk.text import advice

SAMPLE_SECONDS, TICK_SECONDS = 1.0, 2.0
"""Between two samples of the load, and between two decisions about it (Knative's)."""
ADMISSION_SECONDS = 10.0
"""A replica that has not been launched after this long no longer counts as about to be ready."""
STEADY_SECONDS = 60.0
"""A replica that has been up for so long clears what happened before."""
STOP_DRAIN = 30.0
"""The most that a request may take to end when its app is stopped."""
LONGEST_DRAIN = 3600.0
"""The same where the app sets no limit to its requests and is only updated or scaled down."""
END_DRAIN = 5.0
"""The same when it is deleted or the server ends: who does that, waits."""
END_SECONDS = 60.0
"""How long they wait at most."""
CLOSE_SECONDS = 10.0
"""How long the end of a round is waited for."""
_LETTERS = "bcdfghjklmnpqrstvwxz2456789"


class House(Protocol):
    """What a supervisor needs of the back end that it works for."""

    data_plane: DataPlane
    no_redirects: str | None

    async def prepare(self) -> None: ...
    def replica(self, revision: Revision, instance: Instance, log: Path, on_change: Callable[[], None]) -> Replica: ...
    def free_port(self) -> int: ...
    async def route(self, app: AppId, route: Route | None) -> None: ...
    def changed(self, app: AppId) -> None: ...


class Supervisor:
    def __init__(self, folder: Path, state: AppState, house: House) -> None:
        self.folder = folder
        self.state = state
        self._house = house
        self._log = structlog.get_logger("wingbeat.apps").bind(app=str(state.app))
        self._replicas: dict[str, Replica] = {}
        self._evictor = evictor_of(house)
        self._gpus = AppGpus(
            state, self._replicas, self._evictor.budget, lambda: house.data_plane.load(state.app, fresh=True)
        )
        self._demanded = False
        """A request has been held since the app last had an endpoint."""
        self._backoff = CrashLoopBackoff()
        self._restart_failure = ""
        self._led_to = state.serving
        """What the data plane leads requests to."""
        self._endpoints: dict[int, tuple[Endpoint, ...]] = {}
        self._down: set[int] = set()
        """Tagged revisions whose share goes to the serving one."""
        self._sessions = DrainingSessions(state.app, house.data_plane)
        self._told: Observation | None = None
        self._scaler: Autoscaler | None = None
        self._scale = Scale()
        self._sampled_at = self._scaled_at = 0.0
        self._waking = False
        self._woken = asyncio.Event()
        self._closing = False
        self._saved: object = None
        self._saving = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None

    # - what is asked of it -

    def start(self) -> None:
        """Take up the replicas that an earlier server has left, and begin."""
        revisions = self._revisions()
        for instance in self.state.instances:
            revision = revisions.get(instance.revision) or self.state.wanted
            if revision is not None:
                self._add(revision, instance, launched=True)
        self._evictor.sources.append(self._gpus)
        self._task = supervise("app autoscaler", self._run)

    def wake(self) -> None:
        """Have it look now."""
        self._woken.set()

    def wake_replica(self, name: str) -> None:
        if name in self._replicas:
            self._replicas[name].wake()

    async def ended(self, name: str) -> None:
        """Return when this replica is no more."""
        if name in self._replicas:
            await self._replicas[name].ended.wait()

    async def apply(self, revision: Revision) -> None:
        state = self.state
        known = state.wanted is not None and state.wanted.number == revision.number
        if state.restart != revision.restart:  # Failures of one restart do not count against the next.
            self._restart_failure = ""
            for number in parts(0, state.wanted).keys() | ({state.serving.number} if state.serving else set()):
                self._backoff.clear(number)
        if state.serving is not None:  # Keys belong to the app, whichever revision serves.
            state.serving = msgspec.structs.replace(state.serving, keys=revision.keys)
        if known and state.wanted is not None:
            revision = reached_like(state.wanted, revision)
        if state.serving is not None and state.serving.number == revision.number:
            state.serving = revision
        state.wanted = revision
        if state.stopped and state.serving is None and revision.fallback is not None:
            state.serving = msgspec.structs.replace(revision.fallback, keys=revision.keys)
            state.count = max(1, revision.fallback.scale.minimum)
            self._backoff.clear(revision.fallback.number)
        if state.stopped or not known:
            self._backoff.clear(revision.number)
        state.stopped = False
        await self._save()
        self.wake()
        await self._lead()

    async def stop(self) -> None:
        self.state.stopped = True
        await self._save()
        await self._lead()
        self._refuse()
        self.wake()

    async def delete(self) -> None:
        """End all of it, and return when nothing is left."""
        self.state.stopped = True
        route = self.state.serving or self.state.wanted
        if route is not None:
            await self._house.route(self.state.app, route_of(route, stopped=True))
        await self._end_replicas("the app was deleted")
        await self._house.route(self.state.app, None)
        await asyncio.to_thread(files.remove, self.folder)

    async def end(self) -> None:
        """End all replicas, since the server stops; the next one has the app as it is now."""
        await self._end_replicas("the server is shutting down")
        self.state.instances, self.state.counted = [], 0
        await self._save()

    async def _end_replicas(self, why: str) -> None:
        await self.close()
        await self._sessions.update([])
        for number in list(self._endpoints):
            await self._set_endpoints(number, [])
        for replica in self._replicas.values():
            replica.leave(END_DRAIN, why, urgent=True)
        with contextlib.suppress(TimeoutError):  # Nothing can kill a process in a frozen cgroup of version 1.
            async with asyncio.timeout(END_SECONDS):
                await asyncio.gather(*(replica.ended.wait() for replica in self._replicas.values()))

    async def close(self) -> None:
        """Stop looking after it; replicas live on."""
        self._closing = True
        if self._gpus in (sources := self._evictor.sources):
            sources.remove(self._gpus)
        self.wake()
        if self._task is not None:
            # Not in the middle of a round: what it has written down it also does.
            _, late = await asyncio.wait([self._task], timeout=CLOSE_SECONDS)
            for task in late:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)

    async def detach(self) -> None:
        await self.close()
        await asyncio.gather(*(replica.detach() for replica in self._replicas.values()))

    def demand(self) -> None:
        """A request waits, and there is no replica for it."""
        if self.state.wanted is None:
            return
        if self.state.stopped:
            self._refuse()  # it was on its way when the app was stopped
            return
        if self.state.serving is None and self._backoff.resting(time.monotonic()):
            self._refuse()
            return
        if self.state.count == 0:
            self.state.last_wake = dt.datetime.now(dt.UTC)
            self._waking = True
        self.state.count = max(self.state.count, 1)
        self._demanded = True
        if self.state.serving is None or not self.state.wanted.gpus:  # A failed revision would evict a working one.
            self._backoff.hope()
        self.wake()

    # - the loop -

    async def _run(self) -> None:
        while not self._closing:
            self._woken.clear()
            try:
                pause = await self._round()
            except Exception:
                self._log.exception("app_round_failed")
                pause = 1.0
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._woken.wait()

    async def _round(self) -> float:
        """Reconcile the app once. Returns the seconds until the next reconcile."""
        state = self.state
        for replica in [replica for replica in self._replicas.values() if replica.ended.is_set()]:
            self._is_gone(replica)
        await self._weigh()
        now = time.monotonic()
        wanted = None if state.stopped else state.wanted
        self._stop_evicted()
        crash_loop = self._backoff.of(wanted.number) if wanted else None
        scaled = state.serving if crash_loop and crash_loop.given_up else wanted
        decided = plan(
            View(
                wanted=wanted.number if wanted else 0,
                serving=state.serving.number if state.serving else 0,
                wanted_scale=wanted.scale if wanted else msgspec.UNSET,  # type: ignore[arg-type]
                count=self._gpus.affordable(scaled, state.count) if scaled else state.count,
                members=tuple(
                    Member(
                        name=x.name,
                        revision=0 if self._is_outdated(x) else x.revision.number,
                        ready=x.instance.ready and not x.unreachable,
                        born=x.instance.born,
                        expiring=x.expiring or x.unreachable or state.predates_restart(x.instance),
                    )
                    for x in self._replicas.values()
                    if not x.leaving and not x.withdrawn
                ),
                others=tuple(parts(wanted.number, wanted).items()) if wanted else (),
                held_back=self._backoff.held_back(now),
                alone=any(map(self._is_fixed, self._revisions().values())),
            )
        )
        if self._house.no_redirects is None and decided.start and not all(x.queue for x in self._revisions().values()):
            await self._house.prepare()
            return 0.01
        state.count = decided.count
        if wanted and decided.serving == wanted.number:
            if state.serving is None or state.serving.number != wanted.number:
                self._scaler = None
            state.serving = wanted
        elif not decided.serving:
            state.serving = None
        revisions = self._revisions()
        started = [self._born(revisions[number]) for number in decided.start if number in revisions]
        state.instances = [replica.instance for replica in self._replicas.values()]
        for replica in started:
            replica.start()
        leaving = [*decided.leave, *(x.name for x in self._replicas.values() if x.withdrawn and not x.leaving)]
        await self._tell_data_plane(set(leaving))
        # Not before: requests wait for these two. A server that dies in between leaves replicas that the next one does
        # not know; it ends them, and starts others for whoever still waits.
        await self._save_changes()
        self._led_to = state.serving
        for name in leaving:
            replica = self._replicas[name]
            drain = replica.revision.timeouts.request or LONGEST_DRAIN
            if state.stopped:
                replica.leave(min(drain, STOP_DRAIN), "the app was stopped")
            elif replica.unreachable:
                replica.leave(drain, "it does not answer")
            elif replica.withdrawn or replica.expiring:
                replica.leave(drain, "its job is ending")
            elif state.predates_restart(replica.instance):
                replica.leave(drain, "the app was restarted")
            elif replica.other_isolation:
                replica.leave(drain, "the server's isolation changed")
            elif self._is_outdated(replica):
                replica.leave(drain, "the server's addresses changed")
            elif state.serving and replica.revision.number not in (
                state.serving.number,
                *parts(0, wanted),
            ):
                replica.leave(drain, f"revision {state.serving.number} has taken over")
            else:
                replica.leave(drain, "scaling down")
        self._tell()
        pause = SAMPLE_SECONDS if self._replicas else 3600.0
        return min(pause, max(0.01, self._backoff.next_try(now) or pause))

    def _stop_evicted(self) -> None:
        cordoned = [x for x in self._replicas.values() if x.cordoned and not x.leaving]
        if cordoned and all(replica.drained for replica in cordoned):
            for replica in cordoned:
                replica.leave(LONGEST_DRAIN, "another app, revision or task needs its GPU")
            serving = [x for x in self._replicas.values() if x.instance.ready and not x.leaving]
            least = self.state.serving.scale.minimum if self.state.serving else 0
            needed = self._demanded or bool(self.state.restart)
            self.state.count = max(min(self.state.count, len(serving)), least, int(needed))

    def _revisions(self) -> dict[int, Revision]:
        """All that may have replicas."""
        wanted, serving = self.state.wanted, self.state.serving
        known = (*(wanted.others if wanted else ()), serving, wanted)
        return {revision.number: revision for revision in known if revision}

    def _is_fixed(self, revision: Revision) -> bool:
        """Can it listen at one port only?"""
        if revision.queue or not self._house.no_redirects or not is_fixed(revision):
            return False
        # One that could not be moved listens where it declares to, and so will the next.
        return not is_function(revision) or any(x.instance.port == x.revision.port for x in self._replicas.values())

    def _is_outdated(self, replica: Replica) -> bool:
        """Was it started with other addresses or isolation, or before a restart without having become ready?"""
        if replica.other_isolation:
            return True
        if self.state.predates_restart(replica.instance) and not replica.instance.ready:
            return True
        now = self._revisions().get(replica.revision.number)
        return now is not None and now.env != replica.revision.env

    def _born(self, revision: Revision) -> Replica:
        """A new replica, not started yet."""
        suffix = "".join(secrets.choice(_LETTERS) for _ in range(6))
        instance = Instance(
            name=f"{revision.label}-{revision.number:05d}-{suffix}",
            revision=revision.number,
            port=0 if revision.queue else revision.port if self._is_fixed(revision) else self._house.free_port(),
            by_command=bool(self._house.no_redirects) and not is_fixed(revision),
            private_port=True,
            born=time.time(),
            restart=self.state.restart,
        )
        return self._add(revision, instance)

    def _add(self, revision: Revision, instance: Instance, *, launched: bool = False) -> Replica:
        log = logs.log_of(self.folder / "logs", instance.name)
        replica = self._house.replica(revision, instance, log, self.wake)
        self._replicas[instance.name] = replica
        serving = self.state.serving
        replica.replaces = serving is not None and (revision.number > serving.number or bool(self.state.restart))
        if launched:
            replica.start(launched=True)
        return replica

    def _is_gone(self, replica: Replica) -> None:
        del self._replicas[replica.name]
        logs.prune(self.folder / "logs", set(self._replicas))
        ending = replica.ending
        if ending is None or ending.blameless or replica.leaving:
            return
        number = replica.revision.number
        crash_loop = self._backoff.note(
            number,
            ending,
            time.monotonic(),
            steady=replica.instance.ready and time.time() - replica.instance.born > STEADY_SECONDS,
            proven=self.state.serving is not None
            and (self.state.serving.number == number or number in parts(0, self.state.wanted)),
        )
        self._log.warning("replica_ended", replica=replica.name, reason=ending.reason, times=crash_loop.count)
        own_failure = crash_loop.given_up and self.state.serving is not None  # of a rollout, not of the restart
        if (crash_loop.failed or ending.final) and replica.instance.restart == self.state.restart and not own_failure:
            self._restart_failure = crash_loop.message
        if crash_loop.given_up and self.state.serving is None:
            self._refuse()

    def _refuse(self) -> None:
        """Nobody shall wait for an app that does not start."""
        app = self.state.app
        why = f"it failed to start; {advice.INSPECT_APP(app, app=app.name)}"
        self._house.data_plane.refuse(app, stopped_text(app).strip() if self.state.stopped else why)

    async def _weigh(self) -> None:
        """Let the load say how many replicas there shall be."""
        now = time.monotonic()
        if self.state.stopped or self.state.serving is None or not self._replicas:
            self._scaler = None
            return
        scale = self.state.serving.scale
        ready = len([x for x in self._replicas.values() if x.state is ReplicaState.ACTIVE and not x.leaving])
        if self._scaler is None or self._scale != scale:
            self._scaler, self._scale = Autoscaler(scale, now=now, ready=ready), scale
        if now - self._sampled_at < SAMPLE_SECONDS * 0.9:
            return
        self._sampled_at = now
        load = await self._house.data_plane.load(self.state.app)
        self.state.count_requests(load.requests, frozenset({self.state.serving.number, *parts(0, self.state.wanted)}))
        self._scaler.record(now, load)
        self._gpus.record(load)
        waiting = bool(self._gpus.waiting())  # It stops waiting when nobody asks for it any more.
        starting = any(x.state is ReplicaState.DEPLOYING for x in self._replicas.values())
        if starting and (not ready or self.state.restart):
            self._scaler.touch(now)  # A start may outlast the request that caused it.
        if (ready or waiting) and now - self._scaled_at >= TICK_SECONDS * 0.9:
            # While none is ready yet, it is known already that one is wanted.
            self._scaled_at = now
            # Each of several revisions has one at least, which may be more in sum than the load has asked for.
            self.state.count = self._scaler.desired(now, min(ready, max(1, self.state.count)))
            self._waking &= bool(self.state.count)

    async def _tell_data_plane(self, leaving: set[str]) -> None:
        """New endpoints first, then the route to them; only then are old endpoints taken away."""
        state = self.state
        revision = state.serving or state.wanted
        if revision is None:
            return
        ports: dict[int, list[Endpoint]] = {number: [] for number in self._endpoints}
        ports.setdefault(revision.number, [])
        cordoned = [replica for replica in self._replicas.values() if replica.cordoned]
        leaving = leaving | {x.name for x in self._replicas.values() if x.cordoned or x.unreachable}
        for replica in self._replicas.values():
            if replica.state is ReplicaState.ACTIVE and not replica.leaving and replica.name not in leaving:
                ports.setdefault(replica.revision.number, []).append(replica.endpoint)
        main = ports.pop(revision.number)
        if not self._endpoints.get(revision.number) and self._traffic_is_starting(revision, ports):
            main = []
        draining = [x for x in self._replicas.values() if x.leaving or x.name in leaving]
        draining = [x for x in draining if x.revision.h2c == revision.h2c]  # A route has one protocol.
        await self._sessions.update(draining if revision.sticky and not state.stopped else [])
        for number in parts(revision.number, state.wanted):
            if ports.get(number):  # Before `main`, which takes the held requests of a revision without endpoints.
                await self._set_endpoints(number, ports[number])
        await self._set_endpoints(revision.number, main)
        waiting = {number for number in tagged(revision.number, state.wanted) if not ports.get(number)}
        self._down = {number for number in waiting if main or self._backoff.of(number)}
        for number, percent in parts(revision.number, state.wanted).items():
            if number in waiting:
                ports[number] = []
                continue
            # One that does not stay up loses its part.
            stand_in = main if percent and self._backoff.of(number) else []
            await self._set_endpoints(number, ports.pop(number, []) or stand_in)
        await self._lead()
        if main and waiting and all((loop := self._backoff.of(number)) and loop.failed for number in waiting):
            self._refuse()  # Only requests for them are held.
        for number, theirs in ports.items():
            await self._set_endpoints(number, theirs)
        for replica in cordoned:
            replica.unrouted()

    def _traffic_is_starting(self, main: Revision, ports: dict[int, list[Endpoint]]) -> bool:
        """Whether all traffic belongs to other revisions, and one of them is about to be ready. On a start from zero,
        `main` must not answer for it only because it was ready first."""
        shares = parts(main.number, self.state.wanted)
        awaited = {number for number, percent in shares.items() if percent and not ports.get(number)}
        return sum(shares.values()) == 100 and any(
            replica.state is ReplicaState.DEPLOYING or time.time() - replica.instance.born < ADMISSION_SECONDS
            for replica in self._replicas.values()
            if replica.revision.number in awaited and not self._backoff.of(replica.revision.number)
        )

    async def _lead(self) -> None:
        """Have requests go where the state says. Whoever stops or starts the app may rely on it from then on."""
        if revision := self.state.serving or self.state.wanted:
            route = route_of(revision, stopped=self.state.stopped, wanted=self.state.wanted, down=self._down)
            await self._house.route(self.state.app, route)

    async def _set_endpoints(self, number: int, ports: list[Endpoint]) -> None:
        if self._endpoints.get(number) == tuple(ports):
            return
        await self._house.data_plane.set_endpoints(self.state.app, number, ports)
        self._endpoints[number] = tuple(ports)
        if ports:
            self._waking = self._demanded = False

    async def _save_changes(self) -> None:
        """Note what the next server has to know to take it up as it is."""
        serving = self.state.serving.number if self.state.serving else 0
        now = (serving, tuple((x.name, x.ready, x.leaving) for x in self.state.instances))
        if now != self._saved:
            await self._save(durable=False)
            self._saved = now

    async def _save(self, *, durable: bool = True) -> None:
        async with self._saving:
            await asyncio.to_thread(files.save, self.folder, self.state, durable=durable)

    # - what there is to see -

    def _tell(self) -> None:
        seen = self.observe()
        if self._told is None or msgspec.structs.replace(seen, requests=0) != self._told:
            self._told = msgspec.structs.replace(seen, requests=0)
            self._house.changed(self.state.app)

    def observe(self) -> Observation:
        seen = observation(
            Snapshot(
                state=self.state,
                replicas=list(self._replicas.values()),
                troubles=self._backoff,
                serving=self._led_to,
                waking=self._waking,
                no_redirects=self._house.no_redirects or "",
                fixed=frozenset(number for number, each in self._revisions().items() if self._is_fixed(each)),
            )
        )
        restart = restart_status(self.state, list(self._replicas.values()), self._restart_failure)
        return msgspec.structs.replace(seen, restart=restart)
