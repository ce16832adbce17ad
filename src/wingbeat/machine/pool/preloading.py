"""Automatic preloading: which launches record their imports, and which fork from a warm zygote.

A *profile* is what one version of one file imported. It holds for launches with the same interpreter, project, domain
and environment variables, secrets included, because any variable may be read at import.

The tasks of a file share a profile, except those whose bodies open with imports. A new version of a bundle borrows the
latest profile of its *lineage*. Its first attempt checks the fingerprint, so the server never reads a bundle.
"""

from __future__ import annotations

import hashlib
import itertools
import time
from collections.abc import Hashable
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import msgspec

from wingbeat import __version__
from wingbeat.machine.forkserver.loading import enclosing
from wingbeat.machine.forkserver.openings import BODY
from wingbeat.machine.forkserver.stamps import changed
from wingbeat.machine.forkserver.variables import PER_ATTEMPT as PER_ATTEMPT
from wingbeat.machine.forkserver.variables import TASK_NAMES, TASK_VERSIONS
from wingbeat.machine.pool.learned import Learned
from wingbeat.machine.pool.prewarming import MIN_IMPORT_SECONDS, Prewarming
from wingbeat.machine.pool.profiles import EditReport
from wingbeat.machine.pool.profiles import Profile as Profile
from wingbeat.machine.pool.warm_pool import NotWarm, Recipe, WarmPool
from wingbeat.machine.pool.zygotes import APART, Zygote
from wingbeat.machine.protocol import APP_TOKEN, LaunchSpec, Scope

RULES = 3
"""Raise it when a recording made under the earlier rules could be wrong."""
MAX_PROFILES = 1000
MAX_SAVED_PROFILES = 100
APP_IDLE_FACTOR = 6
"""An app's zygote is kept this many times longer than a task's: it is needed exactly after a pause."""


class _Notice(msgspec.Struct):
    """The reports that are not profiles."""

    dominant: tuple[str, float, float] | None = None
    """See `ImportTimer` in forkserver/import_timer.py."""
    edit: EditReport | None = None


class Key(msgspec.Struct, frozen=True):
    code: Hashable
    recipe: Recipe
    """Without steps."""
    environment: str = ""
    name: str = ""
    """Digests for `Learned`, of the recipe and of the whole key. Secrets are left out."""

    def with_steps(self, profile: Profile) -> Recipe:
        return msgspec.structs.replace(self.recipe, steps=profile.steps)


class _Place(msgspec.Struct, frozen=True):
    """Where a profile is kept."""

    key: Key
    lineage: Hashable
    """Equal for the versions of one user's file."""


class _Lookup(msgspec.Struct):
    """The places of one launch's profile. `chosen` is one of the other two."""

    task: str
    of_file: _Place
    of_task: _Place
    chosen: _Place
    borrowed: Profile | None = None


class Importer(Protocol):
    """A launch. `imports` receives the description of what was preloaded."""

    imports: str

    @property
    def spec(self) -> LaunchSpec: ...


class Preloading:
    def __init__(
        self,
        pool: WarmPool,
        idle_seconds: float,
        *,
        enabled: bool = True,
        untested: bool = False,
        file: Path | None = None,
    ) -> None:
        """With `untested`, any installed library is preloaded that passes a trial import."""
        self._untested = untested
        self._learned = Learned(file, f"{__version__} {untested} {RULES}")
        self._unsaved = False
        self._enabled = enabled
        self._pool = pool
        self._prewarming = Prewarming(pool, idle_seconds)
        self._idle_seconds = idle_seconds
        self._profiles: dict[Key, Profile] = {}
        self._latest: dict[Hashable, Key] = {}
        """By lineage."""
        self._lookups: dict[str, _Lookup] = {}
        """Of running launches, by token."""

    async def choose(
        self, launch: Importer, env: dict[str, str], sandbox: Scope | None = None
    ) -> tuple[Zygote | None, dict[str, Any] | None]:
        """The warm zygote to fork from, if any, and the `imports` field of the launch request. May wait for that zygote
        to start, which takes about as long as the imports themselves."""
        lookup = _lookup(launch.spec, env, sandbox) if self._enabled else None
        self._prewarming.launching(launch.spec, can_preload=lookup is not None)
        if lookup is None:
            return None, None
        if sandbox is not None and launch.spec.gpus:
            # A sandbox's template has no device nodes, and native code may keep a count of zero from its import.
            launch.imports = "libraries not preloaded: in a sandbox, they would not find the GPU"
            return None, None
        token = launch.spec.token
        self._lookups[token] = lookup
        profile = self._find(lookup)
        key = lookup.chosen.key
        if profile is None or not profile.confirmed:
            return None, self._recording(key)
        if profile.preloads:
            try:
                warm = await self._pool.get(key.with_steps(profile), token, self._idle(token))
                if shadowed := profile.own & warm.packages:
                    raise NotWarm(f"{min(shadowed)} is the task's own module or an editable install")
            except NotWarm as error:
                if error.excluded:
                    self._pool.release(token)
                    self._exclude(key, profile, error)
                    return None, self._recording(key)
                if not error.lasting:
                    launch.imports = f"libraries not preloaded: {error}"
                    return None, None
                profile.cold = str(error)
                if lookup.borrowed:
                    self._pool.release(token)
                    return None, self._recording(key)
            else:
                profile.expires = time.monotonic() + self._idle(token)
                profile.skipped = {name: why for name, why in profile.skipped.items() if name not in warm.packages}
                launch.imports = profile.describe(warm.packages)
                imports = profile.expectations()
                if lookup.borrowed:
                    imports["fingerprint"], imports["not_preloaded"] = profile.fingerprint, profile.not_preloaded
                    imports["otherwise"] = self._recording(key)
                return warm.zygote, imports
            self._pool.release(token)
        launch.imports = profile.describe()
        return None, None

    def _find(self, lookup: _Lookup) -> Profile | None:
        """Also sets `chosen` and `borrowed`."""
        of_task, of_file = self._current(lookup.of_task.key), self._current(lookup.of_file.key)
        if of_task:
            separate = True
        elif of_file:
            separate = lookup.task in of_file.tasks_with_openings
        elif self._latest_of(lookup.of_task):
            separate = True
        else:
            latest = self._latest_of(lookup.of_file)
            separate = latest is not None and lookup.task in latest.tasks_with_openings
        lookup.chosen, profile = (lookup.of_task, of_task) if separate else (lookup.of_file, of_file)
        if profile:
            self._latest.setdefault(lookup.chosen.lineage, lookup.chosen.key)
            return profile
        latest = self._latest_of(lookup.chosen)
        if latest and latest.preloads and latest.fingerprint:
            lookup.borrowed = latest
        return lookup.borrowed

    def _current(self, key: Key) -> Profile | None:
        if key not in self._profiles and (saved := self._learned.take_profile(key.name)):
            self._profiles[key] = saved
        profile = self._profiles.get(key)
        if profile is not None and profile.steps and changed(profile.stamps):
            del self._profiles[key]
            return None
        return profile

    def _latest_of(self, place: _Place) -> Profile | None:
        key = self._latest.get(place.lineage)
        return self._current(key) if key else None

    def _keep(self, place: _Place, profile: Profile, token: str) -> None:
        self._unsaved |= bool(profile.steps or profile.cold)
        profile.expires = time.monotonic() + self._idle(token)
        self._profiles[place.key] = profile
        self._latest[place.lineage] = place.key
        if len(self._profiles) > MAX_PROFILES:
            del self._profiles[next(iter(self._profiles))]

    def _learn_edit(self, lookup: _Lookup, edit: EditReport, token: str) -> None:
        if lookup.borrowed is None or lookup.chosen.key in self._profiles:
            return
        if edit.fits:
            changes = {"later": edit.later, "tasks_with_openings": edit.tasks_with_openings}
            self._keep(lookup.chosen, msgspec.structs.replace(lookup.borrowed, **changes), token)
        else:
            self._keep(lookup.chosen, Profile(cold="the code that runs at import has changed"), token)

    def _recording(self, key: Key) -> dict[str, Any]:
        own = self._profiles[key].excluded if key in self._profiles else {}
        return {"record": True, "untested": self._untested, "excluded": self._learned.excluded(key.environment) | own}

    def _exclude(self, key: Key, tried: Profile, error: NotWarm) -> None:
        if error.excluded:
            self._learned.exclude(key.environment, error.excluded, tried.stamps)
            self._unsaved = True
            if (profile := self._profiles.get(key)) and profile.preloads and profile.steps == tried.steps:
                profile.revise(str(error))

    def learn(self, launch: Importer, report: str) -> None:
        """Take what a launch reports once its file is imported, or at its end."""
        token = launch.spec.token
        try:
            notice = msgspec.json.decode(report, type=_Notice)
            if timing := notice.dominant:
                text = "importing {} took {:.1f} s of the attempt's {:.1f} s".format(*timing)
                launch.imports = "; ".join(filter(None, (launch.imports, text)))
                return
            lookup, profile = self._lookups[token], msgspec.json.decode(report, type=Profile)
        except (KeyError, msgspec.DecodeError):
            return
        if notice.edit:
            self._learn_edit(lookup, notice.edit, token)
            return
        if not profile.cold:  # Only a complete recording shows whether it holds for the file's other tasks.
            place = lookup.of_task if profile.opening or profile.reads_task else lookup.of_file
            if place is lookup.of_file and lookup.chosen is not place:
                self._profiles.pop(lookup.chosen.key, None)
                self._latest.pop(lookup.chosen.lineage, None)
            lookup.chosen = place
        key = lookup.chosen.key
        excluded = self._recording(key)["excluded"]
        if any(enclosing(step.module or f"${step.variable}", excluded) for step in profile.steps):
            return  # It began to record before these were excluded.
        if profile.body_steps and BODY in excluded:
            return
        earlier = self._profiles.pop(key, None)
        if earlier is None and profile.fingerprint:  # The same code in another version confirms it too.
            latest = self._latest_of(lookup.chosen)
            if latest and latest.fingerprint == profile.fingerprint and not latest.cold and not latest.excluded:
                earlier = latest
        if profile.outdated:
            self._pool.discard(token)
        profile.follow(earlier)
        self._keep(lookup.chosen, profile, token)
        launch.imports = profile.describe() + ("; restarted in a fresh interpreter" * profile.restarted)
        if lookup.borrowed and not profile.restarted:
            launch.imports = f"restarted, because an edit may affect the imports; {launch.imports}".removesuffix("; ")
        if not profile.preloads:
            return
        recipe, failed = key.with_steps(profile), partial(self._exclude, key, profile)
        if token.startswith(APP_TOKEN):  # No request should wait for it.
            self._pool.prepare(recipe, self._idle(token), failed)
        elif profile.seconds >= MIN_IMPORT_SECONDS:
            self._prewarming.recorded(key.name, recipe, failed)

    def cancel_wait(self, token: str) -> None:
        """Make `choose` return without waiting for a warm zygote."""
        self._pool.release(token)

    def ended(self, token: str) -> None:
        self._lookups.pop(token, None)
        self._pool.release(token)
        self._prewarming.ended(token)

    def maintain(self) -> None:
        """Evict zygotes and expire profiles. Call it periodically."""
        now = time.monotonic()
        for token, lookup in self._lookups.items():
            key = lookup.chosen.key
            if (profile := self._profiles.get(key)) is not None and not profile.cold:
                profile.expires = now + self._idle(token)
                self._pool.touch(key.with_steps(profile))
        evicted = self._pool.trim()
        # Without its profile, a single later attempt imports for itself instead of paying for a new zygote.
        for key, profile in list(self._profiles.items()):
            if profile.expires < now or (evicted and not profile.cold and key.with_steps(profile) in evicted):
                del self._profiles[key]
        self._latest = {lineage: key for lineage, key in self._latest.items() if key in self._profiles}
        self.save()

    def save(self) -> None:
        if self._unsaved:
            self._unsaved = False
            self._learned.save({key.name: profile for key, profile in self._profiles.items()}, MAX_SAVED_PROFILES)

    def _idle(self, token: str) -> float:
        return self._idle_seconds * (APP_IDLE_FACTOR if token.startswith(APP_TOKEN) else 1)


def _lookup(spec: LaunchSpec, env: dict[str, str], sandbox: Scope | None) -> _Lookup | None:
    """None for a launch that does not import a task or app through the SDK."""
    argv, program = spec.argv, Path(spec.argv[0]).name
    if program not in ("a0", "fserve") or any(name.startswith(APART) for name in spec.preload):
        return None
    following = dict(itertools.pairwise(argv))
    if "--resolver" not in following and "--pkl" not in following:
        return None
    resolver = argv[argv.index("--resolver") :] if "--resolver" in following else ()
    bundle = tuple(following.get(name) for name in ("--tgz", "--pkl", "--version"))
    names, versions = tuple(map(env.get, TASK_NAMES)), tuple(map(env.get, TASK_VERSIONS))
    shared = frozenset(item for item in env.items() if item[0] not in PER_ATTEMPT)
    scope = (spec.action.org, spec.action.project, spec.action.domain)
    recipe = Recipe(spec.interpreter, spec.preload, scope, shared, sandbox=sandbox)
    public = sorted(item for item in spec.env.items() if item[0] not in PER_ATTEMPT)
    environment = _digest(
        spec.interpreter, spec.preload, scope, sandbox, public, [*spec.secret_env, *spec.secret_files]
    )
    secret_files = frozenset(spec.secret_files.items())

    def place(lasting: Hashable, versioned: Hashable) -> _Place:
        code = (program, spec.files, lasting, versioned)
        key = Key((code, secret_files), recipe, environment, _digest(environment, code))
        return _Place(key, (program, spec.files, lasting, secret_files, recipe))

    if resolver[2:6:2] != ("mod", "instance"):  # Only the default resolver is known to do nothing but import a file.
        only = place((resolver, bundle, names, versions), None)
        return _Lookup("", only, only, only)
    source = (spec.user, "--tgz" in following)
    of_file = place((resolver[:5] + resolver[6:], source), bundle)
    return _Lookup("".join(resolver[5:6]), of_file, place((resolver, names, source), (bundle, versions)), of_file)


def _digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:32]
