"""Automatic preloading: which launches record their imports, and which fork from a warm zygote.

A *profile* is what one version of one file imported. It holds for launches with the same interpreter, project, domain
and environment variables, secrets included, because any variable may be read at import.
"""

from __future__ import annotations

import hashlib
import itertools
import time
from collections.abc import Hashable
from pathlib import Path
from typing import Any, Protocol

import msgspec

from wingbeat import __version__
from wingbeat.machine.forkserver.loading import enclosing
from wingbeat.machine.forkserver.stamps import changed
from wingbeat.machine.forkserver.variables import PER_ATTEMPT as PER_ATTEMPT
from wingbeat.machine.pool.learned import Learned
from wingbeat.machine.pool.profiles import MAX_RESTARTS as MAX_RESTARTS
from wingbeat.machine.pool.profiles import Profile as Profile
from wingbeat.machine.pool.warm_pool import NotWarm, Recipe, WarmPool
from wingbeat.machine.pool.zygotes import APART, Zygote
from wingbeat.machine.protocol import APP_TOKEN, LaunchSpec, Scope

RULES = 2
"""Raise it when a recording made under the earlier rules could be wrong."""
MAX_PROFILES = 1000
MAX_SAVED_PROFILES = 100
APP_IDLE_FACTOR = 6
"""An app's zygote is kept this many times longer than a task's: it is needed exactly after a pause."""


class _Timing(msgspec.Struct):
    """See `ImportTimer` in forkserver/import_timer.py."""

    dominant: tuple[str, float, float] | None = None


class Key(msgspec.Struct, frozen=True):
    code: Hashable
    recipe: Recipe
    """Without steps."""
    environment: str = ""
    name: str = ""
    """Digests for `Learned`, of the recipe and of the whole key. Secrets are left out."""

    def with_steps(self, profile: Profile) -> Recipe:
        return msgspec.structs.replace(self.recipe, steps=profile.steps)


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
        self._idle_seconds = idle_seconds
        self._profiles: dict[Key, Profile] = {}
        self._keys: dict[str, Key] = {}
        """Of running launches, by token."""

    async def choose(
        self, launch: Importer, env: dict[str, str], sandbox: Scope | None = None
    ) -> tuple[Zygote | None, dict[str, Any] | None]:
        """The warm zygote to fork from, if any, and the `imports` field of the launch request. May wait for that zygote
        to start, which takes about as long as the imports themselves."""
        key = _key(launch.spec, env, sandbox) if self._enabled else None
        if key is None:
            return None, None
        if sandbox is not None and launch.spec.gpus:
            # A sandbox's template has no device nodes, and native code may keep a count of zero from its import.
            launch.imports = "libraries not preloaded: in a sandbox, they would not find the GPU"
            return None, None
        token = launch.spec.token
        self._keys[token] = key
        if key not in self._profiles and (saved := self._learned.take_profile(key.name)):
            self._profiles[key] = saved
        profile = self._profiles.get(key)
        if profile is not None and profile.steps and changed(profile.stamps):
            del self._profiles[key]
            profile = None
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
            else:
                profile.expires = time.monotonic() + self._idle(token)
                profile.skipped = {name: why for name, why in profile.skipped.items() if name not in warm.packages}
                launch.imports = profile.describe(warm.packages)
                return warm.zygote, {"later": profile.later, "filters": profile.filters}
            self._pool.release(token)
        launch.imports = profile.describe()
        return None, None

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
            if timing := msgspec.json.decode(report, type=_Timing).dominant:
                text = "importing {} took {:.1f} s of the attempt's {:.1f} s".format(*timing)
                launch.imports = "; ".join(filter(None, (launch.imports, text)))
                return
            key, profile = self._keys[token], msgspec.json.decode(report, type=Profile)
        except (KeyError, msgspec.DecodeError):
            return
        excluded = self._recording(key)["excluded"]
        if any(enclosing(step.module or f"${step.variable}", excluded) for step in profile.steps):
            return  # It began to record before these were excluded.
        earlier = self._profiles.pop(key, None)
        if profile.outdated:
            self._pool.discard(token)
        profile.follow(earlier)
        self._unsaved |= bool(profile.steps or profile.cold)
        profile.expires = time.monotonic() + self._idle(token)
        self._profiles[key] = profile
        if len(self._profiles) > MAX_PROFILES:
            del self._profiles[next(iter(self._profiles))]
        launch.imports = profile.describe() + ("; restarted in a fresh interpreter" * profile.restarted)
        if token.startswith(APP_TOKEN) and profile.preloads:
            # No request should wait for it.
            self._pool.prepare(
                key.with_steps(profile), self._idle(token), lambda error: self._exclude(key, profile, error)
            )

    def cancel_wait(self, token: str) -> None:
        """Make `choose` return without waiting for a warm zygote."""
        self._pool.release(token)

    def ended(self, token: str) -> None:
        self._keys.pop(token, None)
        self._pool.release(token)

    def maintain(self) -> None:
        """Evict zygotes and expire profiles. Call it periodically."""
        now = time.monotonic()
        for token, key in self._keys.items():
            if (profile := self._profiles.get(key)) is not None and not profile.cold:
                profile.expires = now + self._idle(token)
                self._pool.touch(key.with_steps(profile))
        evicted = self._pool.trim()
        # Without its profile, a single later attempt imports for itself instead of paying for a new zygote.
        for key, profile in list(self._profiles.items()):
            if profile.expires < now or (evicted and not profile.cold and key.with_steps(profile) in evicted):
                del self._profiles[key]
        self.save()

    def save(self) -> None:
        if self._unsaved:
            self._unsaved = False
            self._learned.save({key.name: profile for key, profile in self._profiles.items()}, MAX_SAVED_PROFILES)

    def _idle(self, token: str) -> float:
        return self._idle_seconds * (APP_IDLE_FACTOR if token.startswith(APP_TOKEN) else 1)


def _key(spec: LaunchSpec, env: dict[str, str], sandbox: Scope | None) -> Key | None:
    """None for a launch that does not import a task or app through the SDK."""
    argv, program = spec.argv, Path(spec.argv[0]).name
    if program not in ("a0", "fserve") or any(name.startswith(APART) for name in spec.preload):
        return None
    following = dict(itertools.pairwise(argv))
    if "--resolver" not in following and "--pkl" not in following:
        return None
    # With the default resolver, all tasks of a module share a profile.
    resolver = argv[argv.index("--resolver") :] if "--resolver" in following else ()
    if resolver[2::2] == ("mod", "instance"):
        resolver = resolver[:-1]
    code = (program, resolver, spec.files, *(following.get(name) for name in ("--tgz", "--pkl", "--version")))
    shared = frozenset(item for item in env.items() if item[0] not in PER_ATTEMPT)
    scope = (spec.action.org, spec.action.project, spec.action.domain)
    recipe = Recipe(spec.interpreter, spec.preload, scope, shared, sandbox=sandbox)
    public = sorted(item for item in spec.env.items() if item[0] not in PER_ATTEMPT)
    environment = _digest(
        spec.interpreter, spec.preload, scope, sandbox, public, [*spec.secret_env, *spec.secret_files]
    )
    return Key((code, frozenset(spec.secret_files.items())), recipe, environment, _digest(environment, code))


def _digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:32]
