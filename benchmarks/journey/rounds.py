"""One journey on a new server: times each step, and measures the disk between steps."""

from __future__ import annotations

import os
import re
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.images import cached
from benchmarks.journey.results import EDIT_CODE, Cost, IdleEdit, Journey, describe
from benchmarks.journey.user import User
from benchmarks.journey.uv_cache import ROOT, UvCache
from benchmarks.journey.workloads import Project, Workload
from benchmarks.processes import wait_idle
from benchmarks.serving import Server, folder
from wingbeat.apps.local.ports import free_port

_DOWNLOAD_SETTINGS = re.compile(r"\w+_PROXY|\w+_CA_BUNDLE|HF_HUB_(?!CACHE$|OFFLINE$)\w+", re.IGNORECASE)


class Version:
    """An installation of Wingbeat: the `release` with that version or hash, else the working tree."""

    def __init__(self, programs: Path, release: str = "") -> None:
        self.programs, self.release = programs, release
        usage = subprocess.check_output([programs / "wingbeat", "up", "--help"], text=True)
        if "--help-all" in usage:
            usage = subprocess.check_output([programs / "wingbeat", "up", "--help-all"], text=True)
        self._has_sandboxes, self._has_pass_env = "--isolation" in usage, "--pass-env" in usage

    def sandboxed(self, mode: str) -> bool:
        return mode == "sandbox" and self._has_sandboxes

    def label(self, mode: str) -> str:
        name = self.release or "this version"
        return f"{name} (`--auth`, no sandboxes)" if mode == "sandbox" and not self.sandboxed(mode) else name

    def options(self, mode: str) -> list[str]:
        return [
            *(["--auth"] if mode == "sandbox" else []),
            *(["--isolation", mode] if self._has_sandboxes else []),
            *(["--pass-env", "HF_HUB_*"] if self._has_pass_env else []),
        ]


def run_journey(version: Version, mode: str, workload: Workload, mebibytes: int, *, idle_edits: bool) -> Journey:
    """A release's journey ends at a step that fails. In the working tree's, the error is raised."""
    journey, cache = Journey(), UvCache(workload, version.programs)
    cache.warm()
    if not version.release:
        journey.uv_seconds = median(cache.install_seconds() for _ in range(3))
    with folder(ROOT) as home:
        apps_port = free_port()
        # Without a drain, the server also stops at once after a step that timed out.
        options = ("--apps-port", str(apps_port), "--drain", "0", *version.options(mode))
        server = cached(Server(home, *options, programs=version.programs))
        server.env |= {name: value for name, value in os.environ.items() if _DOWNLOAD_SETTINGS.fullmatch(name)}
        server.env["UV_CACHE_DIR"] = str(home / "uv")
        server.data.mkdir(mode=0o700)
        builds = server.data / "caches" / "_builds"
        for target in (builds / "_base", builds / "default") if version.sandboxed(mode) else (home / "uv",):
            cache.link_to(target)
        user = User(server, Project(workload, home / "project"), apps_port)
        disk = partial(disk_mebibytes, server.data, home / "uv")
        try:
            used = disk()
            for step, act in _steps(user, workload, mebibytes).items():
                begin = time.monotonic()
                try:
                    act()
                except (RuntimeError, OSError, subprocess.SubprocessError) as error:
                    if not version.release:
                        error.add_note(f"{mode}: {step} failed. The server's log ends with:\n{server.log_tail()}")
                        raise
                    journey.failure = f"**failed** at {step}: {' '.join(str(error).split())[:300]}"
                    print(f"  {journey.failure}", flush=True)
                    return journey
                seconds, before, used = time.monotonic() - begin, used, disk()
                journey.steps[step] = Cost(seconds, used - before)
                print(f"  {step}: {describe(journey.steps[step])}", flush=True)
                if step in workload.edits and not version.release:
                    journey.build_seconds[step] = user.build_seconds()
            if idle_edits:
                journey.seconds_until_idle = wait_idle(server.pid)
                journey.idle_edits = {edit: _idle_edit(user, server, edit, disk) for edit in workload.edits}
        finally:
            server.stop()
    return journey


def _steps(user: User, workload: Workload, mebibytes: int) -> dict[str, Callable[[], None]]:
    return {
        "start the server": user.start_server,
        "first run": partial(user.run_pipeline, "first"),
        "unchanged run": partial(user.run_pipeline, "unchanged"),
        EDIT_CODE: user.edit_code,
        **{edit: partial(user.edit_image, edit) for edit in workload.edits},
        "serve an app": user.serve,
        "edit the app": user.edit_app,
        f"pass a folder of {mebibytes} MiB": partial(user.pass_folder, mebibytes),
    }


def _idle_edit(user: User, server: Server, edit: str, disk: Callable[[], float]) -> IdleEdit:
    before = disk()
    user.edit_image(edit)
    seconds = wait_idle(server.pid)
    return IdleEdit(disk() - before, disk_mebibytes(user.newest_environment()), seconds)


def disk_mebibytes(*folders: Path) -> float:
    """Allocated blocks, with each inode counted once. Files that disappear meanwhile are skipped."""
    done = subprocess.run(["du", "-skc", *folders], capture_output=True, text=True)
    return int(done.stdout.splitlines()[-1].split()[0]) / 1024
