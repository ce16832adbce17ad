"""Automatic preloading: which launches record their imports, and which fork from a warm zygote.

A *profile* is what one version of one file imported. It holds for launches with the same interpreter, project, domain
and environment variables, secrets included, because any variable may be read at import. Profiles hold values of
variables, so they are kept in memory only.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Hashable
from pathlib import Path
from typing import Any, Protocol

import msgspec

from wingbeat.machine.forkserver.libraries import FORK_SAFE
from wingbeat.machine.forkserver.loading import Step
from wingbeat.machine.forkserver.stamps import changed
from wingbeat.machine.pool.warm_pool import NotWarm, Recipe, WarmPool
from wingbeat.machine.pool.zygotes import APART, Zygote
from wingbeat.machine.protocol import APP_TOKEN, LaunchSpec, Scope

MAX_PROFILES = 1000
MAX_RESTARTS = 2
APP_IDLE_FACTOR = 6
"""An app's zygote is kept this many times longer than a task's: it is needed exactly after a pause."""
PER_ATTEMPT = frozenset(
    (
        "ACTION_NAME",
        "RUN_NAME",
        "FLYTE_ATTEMPT_NUMBER",
        "FLYTE_INTERNAL_EXECUTION_ID",
        "_U_RUN_BASE",
        "TMPDIR",
        "WINGBEAT_TOKEN",
    )
)


class Profile(msgspec.Struct, kw_only=True):
    """See `Recorder` in forkserver/recording.py."""

    steps: tuple[Step, ...] = ()
    later: tuple[str, ...] = ()
    skipped: dict[str, str] = {}
    """Packages that each attempt imports, with the reason."""
    own: frozenset[str] = frozenset()
    stamps: dict[str, int] = {}
    """Of code outside the bundle: site-packages folders and editable installs."""
    cold: str = ""
    """Why nothing is preloaded."""
    restarted: bool = False
    restarts: int = 0
    confirmed: bool = False
    expires: float = 0.0

    def follow(self, earlier: Profile | None) -> None:
        """Decide whether to rely on this report, given the one before it."""
        self.restarts = earlier.restarts if earlier else 0
        if self.restarted:
            # Once may be a changed configuration file or a passing failure: record again. Concurrent ones count once.
            self.restarts += not (earlier and earlier.restarted)
            self.confirmed = self.restarts >= MAX_RESTARTS
        elif earlier and earlier.cold and earlier.confirmed:
            self.cold, self.confirmed = earlier.cold, True
        elif earlier is None or earlier.restarted:
            # Values that the file computes may differ each time: see them twice.
            self.confirmed = not any(step.variable for step in self.steps)
        else:
            self.confirmed = True
            if names := {step.variable for step in set(self.steps) ^ set(earlier.steps) if step.variable}:
                self.cold = (
                    f"the task's file sets {min(names)} differently between attempts; "
                    "give it a fixed value or set it below the imports"
                )

    def describe(self, warm: frozenset[str] = frozenset()) -> str:
        """`warm` has the packages of the zygote that the launch forks from."""
        names = ", ".join(sorted({step.package for step in self.steps if step.module} | (warm & FORK_SAFE)))
        parts = []
        if self.cold:
            parts.append(f"libraries not preloaded: {self.cold}")
        elif names:
            parts.append(f"preloaded {names}" if warm else f"imported {names}; later attempts can have them preloaded")
        for reason in dict.fromkeys(self.skipped.values()):
            skipped = ", ".join(name for name, why in self.skipped.items() if why == reason)
            parts.append(f"imported by each attempt: {skipped} ({reason})")
        return "; ".join(parts)


class Key(msgspec.Struct, frozen=True):
    code: Hashable
    recipe: Recipe
    """Without steps."""

    def with_steps(self, profile: Profile) -> Recipe:
        return msgspec.structs.replace(self.recipe, steps=profile.steps)


class Importer(Protocol):
    """A launch. `imports` receives the description of what was preloaded."""

    imports: str

    @property
    def spec(self) -> LaunchSpec: ...


class Preloading:
    def __init__(self, pool: WarmPool, idle_seconds: float, *, enabled: bool = True) -> None:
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
        token = launch.spec.token
        self._keys[token] = key
        profile = self._profiles.get(key)
        if profile is not None and profile.steps and changed(profile.stamps):
            del self._profiles[key]
            profile = None
        if profile is None or not profile.confirmed:
            return None, {"record": True}
        if profile.steps and not profile.cold:
            try:
                warm = await self._pool.get(key.with_steps(profile), token, self._idle(token))
                if shadowed := profile.own & warm.packages:
                    raise NotWarm(f"{min(shadowed)} is the task's own module or an editable install")
            except NotWarm as error:
                if not error.lasting:
                    launch.imports = f"libraries not preloaded: {error}"
                    return None, None
                profile.cold = str(error)
            else:
                profile.expires = time.monotonic() + self._idle(token)
                profile.skipped = {name: why for name, why in profile.skipped.items() if name not in warm.packages}
                launch.imports = profile.describe(warm.packages)
                return warm.zygote, {"later": profile.later}
            self._pool.release(token)
        launch.imports = profile.describe()
        return None, None

    def learn(self, launch: Importer, report: str) -> None:
        """Take what a launch reports once its file is imported."""
        token = launch.spec.token
        try:
            key, profile = self._keys[token], msgspec.json.decode(report, type=Profile)
        except (KeyError, msgspec.DecodeError):
            return
        earlier = self._profiles.pop(key, None)
        profile.follow(earlier)
        profile.expires = time.monotonic() + self._idle(token)
        self._profiles[key] = profile
        if len(self._profiles) > MAX_PROFILES:
            del self._profiles[next(iter(self._profiles))]
        launch.imports = profile.describe() + ("; restarted in a fresh interpreter" * profile.restarted)
        if token.startswith(APP_TOKEN) and profile.confirmed and profile.steps and not profile.cold:
            self._pool.prepare(key.with_steps(profile), self._idle(token))  # no request should wait for it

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
    return Key((code, frozenset(spec.secret_files.items())), recipe)
