"""What runs a container's command here: podman, docker, Apptainer, a sandbox, or nothing but the command itself."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal

import msgspec
import structlog

from wingbeat.machine.sandbox import bubblewrap
from wingbeat.machine.sandbox.bubblewrap import Entry
from wingbeat.machine.system.mount_namespace import explain

Choice = Literal["auto", "podman", "docker", "apptainer", "sandbox", "host"]
NO_SELINUX_LABEL = "--security-opt=label=disable"
"""SELinux denies labelled containers their volumes. Relabelling would permanently change the storage folder."""
TRIALS = {
    # This computer's own files as an image: podman may be there and yet unable to start anything.
    "podman": ("podman", "run", "--rm", "--network=host", NO_SELINUX_LABEL, "--rootfs", "/:O", "true"),
    "docker": ("docker", "version", "--format", "{{.Server.Version}}"),
    "sandbox": ("bwrap", "--ro-bind", "/", "/", "--dev", "/dev", "true"),
    # No container, because a login node may only pull.
    "apptainer": ("apptainer", "version"),
}
AUTOMATIC = ("podman", "docker", "sandbox")
"""What `auto` tries. A host that has Apptainer beside bubblewrap must not start to pull images after an upgrade."""
INPUTS, OUTPUTS, SCRATCH = "\0inputs", "\0outputs", "\0scratch"
"""Placeholders, see runner.py."""
GPU = "\0gpu{}\0"
"""Placeholder for the n-th GPU of a task: devices are assigned only when it is admitted."""
CLIENT_VARIABLES = ("DOCKER_", "CONTAINER", "XDG_RUNTIME_DIR", "REGISTRY_AUTH_FILE")
"""By their beginnings: what podman and docker read to find their service, their configuration and their keys."""
TRIAL_SECONDS = 60.0
INSTALL = {
    "podman": "apt-get install podman",
    "docker": "apt-get install docker.io",
    "sandbox": "apt-get install bubblewrap",
    "apptainer": "conda install -c conda-forge apptainer fuse-overlayfs=1.15",
}
_applies_cpu_limits: dict[str, bool] = {}
"""By engine, as `choose` found it. Rootless Podman refuses `--cpus` unless it is delegated the cpu controller."""


class NoEngine(Exception):
    """Nothing here may run a container's command; says what to do."""


class Container(msgspec.Struct, frozen=True, kw_only=True):
    """What to run. The placeholders stand for folders that its runner makes; no command line can hold them."""

    name: str
    image: str
    command: tuple[str, ...]
    args: tuple[str, ...]
    variables: tuple[str, ...]
    """Names; the values are in the environment of whoever runs it, so that no command line shows them."""
    mounts: tuple[tuple[str, str], ...] = ()
    """Placeholders, and the absolute paths at which the container sees them."""
    hidden: tuple[str, ...] = ()
    """Folders of this computer that it must not see."""
    cpus: float = 0.0
    memory: int = 0
    gpus: int = 0
    keep: bool = False
    """Leave it to the caller to remove it, who can then inspect it."""


async def works(engine: str) -> str:
    """Why an engine does not work here; empty when it does."""
    return await _problem(TRIALS[engine])


async def _problem(trial: Sequence[str]) -> str:
    if shutil.which(trial[0]) is None:
        return f"{trial[0]} is not installed"
    process = await asyncio.create_subprocess_exec(
        *trial, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        _, said = await asyncio.wait_for(process.communicate(), TRIAL_SECONDS)
    except TimeoutError:
        process.kill()
        await process.wait()
        return f"{trial[0]} is not responding"
    reason = said.decode(errors="replace").strip().rpartition("\n")[2]
    return "" if process.returncode == 0 else f"{trial[0]} does not work ({reason or 'no reason given'})"


async def choose(choice: Choice) -> str:
    """The engine to use. Raises NoEngine."""
    if choice == "host":
        return choice
    wanted = [choice] if choice != "auto" else list(AUTOMATIC)
    problems = []
    for engine in wanted:
        why = await works(engine)
        if not why:
            if engine == "podman":
                await _try_cpu_limit(engine)
            return engine
        problems.append(explain(why) if engine == "sandbox" and shutil.which("bwrap") else why)
    missing = [engine for engine in wanted if shutil.which(TRIALS[engine][0]) is None]
    advice = f"Install one: {INSTALL[missing[-1]]}" if missing else "Fix that"
    raise NoEngine(
        f"{'; '.join(problems)}. {advice}. Or run such commands directly on this machine, without isolation, with the "
        "server option --containers host"
    )


async def _try_cpu_limit(engine: str) -> None:
    program, verb, *rest = TRIALS[engine]
    problem = await _problem((program, verb, "--cpus=1", *rest))
    _applies_cpu_limits[engine] = not problem
    if problem:
        remedy = "delegate the cpu cgroup controller to the server's user; see docs/tasks/containers.md"
        structlog.get_logger(__name__).warning("container_cpu_limits_ignored", problem=problem, remedy=remedy)


def words(engine: str, container: Container) -> list[str]:
    """The command line that runs it."""
    if engine in ("podman", "docker"):
        return _engine(engine, container)
    if engine == "sandbox":
        return _sandbox(container)
    # Its paths are not there, so the folders themselves stand in their place, wherever they are named.
    replaced = []
    for word in (*container.command, *container.args):
        for placeholder, path in container.mounts:
            word = word.replace(path, placeholder)
        replaced.append(word)
    return replaced


def client_variables() -> dict[str, str]:
    """What an engine's client needs of this process's own variables."""
    return {name: value for name, value in os.environ.items() if name.startswith((*CLIENT_VARIABLES, "PATH"))}


def literal_variables(env: Mapping[str, str]) -> dict[str, str]:
    """A task's variables that the engine's client needs for itself, so that they go on its command line."""
    return {name: value for name, value in env.items() if name in ("PATH", "HOME")}


def ending(engine: str, name: str) -> list[str]:
    """The command that ends a container which its own client does not take along."""
    return [engine, "rm", "--force", name] if engine in ("podman", "docker") else []


def memory_check(engine: str, name: str) -> list[str]:
    """The command that prints `true` if a process of an ended container was killed at its memory limit."""
    return [engine, "inspect", "--format={{.State.OOMKilled}}", name] if engine in ("podman", "docker") else []


def _engine(engine: str, container: Container) -> list[str]:
    limits = [f"--cpus={container.cpus:g}"] if container.cpus and _applies_cpu_limits.get(engine, True) else []
    limits += [f"--memory={container.memory}"] if container.memory else []
    devices = [GPU.format(number) for number in range(container.gpus)]
    if engine == "podman":
        limits += [f"--device=nvidia.com/gpu={device}" for device in devices]
    elif devices:
        limits.append(f'--gpus="device={",".join(devices)}"')  # Docker parses the value as CSV
    entry = [f"--entrypoint={container.command[0]}"] if container.command else []
    return [
        *(
            engine,
            "run",
            *(() if container.keep else ["--rm"]),
            f"--name={container.name}",
            "--network=host",
            NO_SELINUX_LABEL,
        ),
        *limits,
        *(f"--env={name}" for name in container.variables),
        *(f"--volume={placeholder}:{path}" for placeholder, path in container.mounts),
        *entry,
        container.image,
        *container.command[1:],
        *container.args,
    ]


def scratch_mounts(container: Container) -> list[Entry]:
    """The /dev and /tmp of a command in bubblewrap."""
    return [Entry("dev", "/dev"), *(bubblewrap.gpu_devices() if container.gpus else ()), Entry("bind", "/tmp", SCRATCH)]


def _sandbox(container: Container) -> list[str]:
    """This computer's files, which cannot be written, with the container's folders at their paths.

    A path that is not there cannot be mounted upon. So the folder above it is made anew in memory, of all that it has
    and of what is mounted."""
    missing = [Path(path) for _, path in container.mounts if not Path(path).is_dir()]
    rebuilt = sorted({next(filter(Path.is_dir, path.parents), Path("/")) for path in missing})
    mounts = [] if Path("/") in rebuilt else [Entry("ro-bind", "/", "/")]
    for folder in rebuilt:
        mounts += [Entry("tmpfs", folder)] if folder.name else []
        mounts += bubblewrap.mirror(sorted(folder.iterdir()))
    mounts += [*(Entry("tmpfs", folder) for folder in container.hidden), *scratch_mounts(container)]
    mounts += [Entry("bind", path, placeholder) for placeholder, path in container.mounts]
    # By its bare name, for which the runner forwards signals to the command.
    return [*bubblewrap.command(mounts, "--chdir", "/tmp", program="bwrap"), "--", *container.command, *container.args]
