"""What a job's launch gets as its environment, and the request from which a supervisor starts it. Pure.

The job's shell has the site's settings: Slurm's variables and, after a login, those of the profile, `slurm_setup` and
the task's modules. They go over the server's variables, and below the task's own.

    A batch script  gets them as they are, as from sbatch in a login shell.
    A function      gets what it gets on one machine, plus the site's programs and libraries. It is no rank of the
                    step that runs its supervisor, and its image decides its interpreter and its Python packages.
    A container     gets those of a function's variables that hold inside it; see `apptainer_launcher`.

None of them is an element of an array, although its job may be.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from wingbeat.machine import LaunchSpec
from wingbeat.machine.launch.confinement import CREDENTIAL_VARIABLE
from wingbeat.machine.launch.spawner import launch_defaults, process_environment
from wingbeat.machine.launch.variables import DEFAULT_PATH, THREADS
from wingbeat.machine.protocol import PROBE_PROTOCOL
from wingbeat.machine.system import gpus
from wingbeat.plugins.process.frameworks.ranks import REPORT_VARIABLE
from wingbeat.sdk.filesystem.roots import LAUNCHES_VARIABLE
from wingbeat.slurm.node.protocol import IMPORTS_VARIABLE, OF_THE_INTERPRETER, TMP, AppsRoute, Hello

SHELL_VARIABLE = "_WINGBEAT_SHELL"
"""Shell commands that give a batch script its own values of the variables that its runner needs otherwise."""
MODULES_VARIABLE = "_WINGBEAT_MODULES"
"""The folder of the task's interpreter, then the entries of PYTHONPATH that sdk/startup ranks below its packages."""
_OF_THE_NODE = ("SLURM_", "TMPDIR", gpus.VARIABLE, "ROCR_VISIBLE_DEVICES", "GPU_DEVICE_ORDINAL", "ZE_AFFINITY_MASK")
_OF_THE_SHELL = ("_", "PWD", "OLDPWD", "SHLVL", IMPORTS_VARIABLE)
_OF_THE_STEP = (
    *("SLURM_NTASKS", "SLURM_NPROCS", "SLURM_PROCID", "SLURM_LOCALID", "SLURM_NODEID", "SLURM_GTIDS", "SLURM_STEP"),
    *("SLURM_TASK_PID", "SLURM_SRUN_COMM_", "SLURM_LAUNCH_NODE_IPADDR"),
)
"""Prefixes. Libraries conclude from these that srun has started all ranks. mpirun needs SLURM_TASKS_PER_NODE."""
_FOR_PYTHON = ("PYTHONPATH", *OF_THE_INTERPRETER)


def launch_request(
    spec: LaunchSpec,
    hello: Hello,
    *,
    of_server: Mapping[str, str],
    credential: Mapping[str, str],
    marker: str,
    apps: AppsRoute | None = None,
) -> dict[str, Any]:
    """A zygote's `launch` request."""
    assert spec.job is not None
    if hello.nodes:
        each = (msgspec.structs.replace(hello, folder=folder, environ=own, nodes=[]) for folder, own in hello.nodes)
        request = partial(launch_request, spec, of_server=of_server, credential=credential, marker=marker, apps=apps)
        return {"nodes": [request(node) for node in each]}
    root = Path(hello.folder)
    folder, socket = root / spec.token, str(root / "worker.sock") if spec.socket else ""
    site = {x: value for x, value in hello.environ.items() if not (x in _OF_THE_SHELL or x.startswith("SLURM_ARRAY_"))}
    own = dict(spec.env)
    if spec.gpus:
        own.pop(gpus.VARIABLE, None)
    for name in ("PATH", "LD_LIBRARY_PATH"):  # An image's own must not hide what the set-up script has loaded.
        if own.get(name) and site.get(name):
            own[name] = _join(own[name].removesuffix(DEFAULT_PATH).rstrip(":"), site[name])
    if rank_socket := str(root / "ranks.sock") if spec.job.nodes else "":
        own[REPORT_VARIABLE] = rank_socket
    is_script, spec = spec.job.step_options is None, msgspec.structs.replace(spec, env=own)
    of_server = {name: value for name, value in of_server.items() if not name.startswith(_OF_THE_NODE)}
    defaults = of_server | {name: value for name, value in site.items() if name not in _FOR_PYTHON}
    if not is_script:
        defaults = _for_function(spec, defaults)
    if spec.private_tmp:
        defaults["TMPDIR"] = str(root / TMP)
    env, notes = process_environment(spec, folder, marker, defaults), []
    if is_script:
        env[SHELL_VARIABLE] = _for_script(spec, of_server | site | own)
    else:
        notes = _add_site_packages(env, spec, site)
        notes += [
            f"{name} is {env[name]}, not the {site[name]} of the job's modules or set-up: it follows the task's CPUs "
            "unless its env_vars set it"
            for name in THREADS
            if name in site and name not in own and env[name] != site[name]
        ]
    return {
        "token": spec.token,
        "folder": str(folder),
        "argv": [socket if socket and word == spec.socket else word for word in spec.argv],
        "env": env | dict(credential) | ({LAUNCHES_VARIABLE: str(root)} if LAUNCHES_VARIABLE in env else {}),
        "notes": notes,
        "masked": (*spec.masked, CREDENTIAL_VARIABLE),
        "interpreter": spec.interpreter,
        "attempt": spec.attempt,
        "log_path": spec.log_path,
        "log_limit": spec.log_limit,
        "log_folder": spec.log_folder,
        "cgroups": [],
        "secret_files": spec.secret_files,
        "view": spec.view,
        "private_ports": spec.private_ports,
        "files": spec.files,
        "socket": socket,
        "rank_socket": rank_socket,
        "marker": marker,
        "apps": apps,
        "relay": True,
        "service": spec.service and msgspec.structs.asdict(spec.service) | {"probe": PROBE_PROTOCOL},
    }


def _for_function(spec: LaunchSpec, variables: Mapping[str, str]) -> dict[str, str]:
    assert spec.job is not None
    defaults = {name: value for name, value in variables.items() if not name.startswith(_OF_THE_STEP)}
    if not (spec.gpus or any("gpu" in word for word in spec.job.options)):
        defaults.setdefault(gpus.VARIABLE, "")  # Not every site hides the GPUs of other jobs.
    defaults["SLURM_OVERLAP"] = "1"  # An srun of the task would wait for the resources of the task's own step.
    return launch_defaults(spec, defaults, spec.threads or _number(defaults.get("SLURM_CPUS_ON_NODE", "")))


def _add_site_packages(env: dict[str, str], spec: LaunchSpec, site: Mapping[str, str]) -> list[str]:
    """Add the site's PYTHONPATH, which the programs of its modules need, unless the task has its own. Returns notes
    for the task's log."""
    notes, passed = [], env.get("PYTHONPATH", "").split(":")
    if ignored := [name for name in OF_THE_INTERPRETER if name in site and name not in env]:
        notes.append(f"ignoring {', '.join(ignored)} of the job's modules or set-up: the image decides the interpreter")
    entries = _join(*(entry for entry in site.get("PYTHONPATH", "").split(":") if entry not in passed))
    if entries and not spec.env.get("PYTHONPATH"):
        env["PYTHONPATH"] = _join(*passed, entries)
        env[MODULES_VARIABLE] = _join(str(Path(spec.interpreter).parent), entries)
        notes.append(
            f"the image's packages come before those in {entries}, the PYTHONPATH of the job's modules or set-up"
        )
    return notes


def _for_script(spec: LaunchSpec, variables: Mapping[str, str]) -> str:
    """The value of `SHELL_VARIABLE`. Wingbeat's own programs come last, for a site that has no `python`."""
    path = _join(variables.get("PATH") or DEFAULT_PATH, str(Path(spec.interpreter).parent), *spec.command_folders)
    values = {name: variables[name] for name in _FOR_PYTHON if name in variables} | {"PATH": path}
    return shlex.join(["export", *(f"{name}={value}" for name, value in values.items())])


def _join(*entries: str) -> str:
    return ":".join(filter(None, entries))


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0
