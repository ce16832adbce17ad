"""Builds the request from which a supervisor starts a launch. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from wingbeat.machine import LaunchSpec
from wingbeat.machine.launch.confinement import CREDENTIAL_VARIABLE
from wingbeat.machine.launch.spawner import launch_defaults, process_environment
from wingbeat.machine.launch.variables import DEFAULT_PATH
from wingbeat.machine.protocol import PROBE_PROTOCOL
from wingbeat.machine.system import gpus
from wingbeat.plugins.process.frameworks.ranks import REPORT_VARIABLE
from wingbeat.sdk.roots import LAUNCHES_VARIABLE
from wingbeat.slurm.node.protocol import TMP, AppsRoute, Hello

_OF_THE_NODE = ("SLURM_", "TMPDIR", gpus.VARIABLE, "ROCR_VISIBLE_DEVICES", "GPU_DEVICE_ORDINAL", "ZE_AFFINITY_MASK")
_OF_THE_SHELL = ("_", "PWD", "OLDPWD", "SHLVL")


def launch_request(
    spec: LaunchSpec,
    hello: Hello,
    *,
    of_server: Mapping[str, str],
    credential: Mapping[str, str],
    marker: str,
    apps: AppsRoute | None = None,
) -> dict[str, Any]:
    """A zygote's `launch` request. Variables come from the server, then the job on its node, then the task."""
    assert spec.job is not None
    if hello.nodes:
        each = (msgspec.structs.replace(hello, folder=folder, environ=own, nodes=[]) for folder, own in hello.nodes)
        request = partial(launch_request, spec, of_server=of_server, credential=credential, marker=marker, apps=apps)
        return {"nodes": [request(node) for node in each]}
    root, node = Path(hello.folder), hello.environ
    defaults = {name: value for name, value in of_server.items() if not name.startswith(_OF_THE_NODE)}
    defaults |= {name: value for name, value in node.items() if name not in _OF_THE_SHELL}
    own = dict(spec.env)
    if spec.gpus:
        own.pop(gpus.VARIABLE, None)
    elif not any("gpu" in word for word in spec.job.options):
        defaults.setdefault(gpus.VARIABLE, "")  # Not every site hides the GPUs of other jobs.
    for name in ("PATH", "LD_LIBRARY_PATH"):  # An image's own must not hide what the set-up script has loaded.
        if own.get(name) and node.get(name):
            own[name] = ":".join(filter(None, (own[name].removesuffix(DEFAULT_PATH).rstrip(":"), node[name])))
    if spec.job.step_options is not None:
        defaults["SLURM_OVERLAP"] = "1"  # An srun of the task would wait for the resources of the task's own step.
    if rank_socket := str(root / "ranks.sock") if spec.job.nodes else "":
        own[REPORT_VARIABLE] = rank_socket
    if spec.private_tmp:
        defaults["TMPDIR"] = str(root / TMP)
    threads = spec.threads or _number(node.get("SLURM_CPUS_ON_NODE", "")) * (spec.job.step_options is not None)
    folder, socket = root / spec.token, str(root / "worker.sock") if spec.socket else ""
    env = process_environment(
        msgspec.structs.replace(spec, env=own), folder, marker, launch_defaults(spec, defaults, threads)
    )
    return {
        "token": spec.token,
        "folder": str(folder),
        "argv": [socket if socket and word == spec.socket else word for word in spec.argv],
        "env": env | dict(credential) | ({LAUNCHES_VARIABLE: str(root)} if LAUNCHES_VARIABLE in env else {}),
        "masked": (*spec.masked, CREDENTIAL_VARIABLE),
        "interpreter": spec.interpreter,
        "attempt": spec.attempt,
        "log_path": spec.log_path,
        "log_limit": spec.log_limit,
        "log_folder": spec.log_folder,
        "cgroups": [],
        "secret_files": spec.secret_files,
        "view": spec.view,
        "files": spec.files,
        "socket": socket,
        "rank_socket": rank_socket,
        "marker": marker,
        "apps": apps,
        "service": spec.service and msgspec.structs.asdict(spec.service) | {"probe": PROBE_PROTOCOL},
    }


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0
