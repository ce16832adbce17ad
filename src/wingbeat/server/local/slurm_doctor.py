"""The Slurm checks of `wingbeat doctor`."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from typing import Literal, NamedTuple

from wingbeat.server.local.folder import DataFolder
from wingbeat.server.local.slurm import STATE, prepare_site
from wingbeat.settings.model import Settings, SettingsError
from wingbeat.slurm.checks import WrongSetting, check_site, run_probe
from wingbeat.slurm.errors import SlurmError
from wingbeat.slurm.files import Records
from wingbeat.slurm.node.probe import Report, Request
from wingbeat.slurm.site import ANY_GPU, Demand, Site


class Result(NamedTuple):
    check: str
    level: Literal["OK", "WARN", "FAIL"]
    detail: str
    todo: str = ""


def check_slurm(settings: Settings, timeout: float) -> Iterator[Result]:
    """Submits a job to the default queue, and one for a GPU if GPU types are mapped."""
    try:
        settings.check_slurm()
        site = prepare_site(settings)
        warnings = [*site.warnings, *asyncio.run(check_site(site))[1]]
    except (SettingsError, WrongSetting, SlurmError) as error:
        yield Result("slurm", "FAIL", str(error), "see docs/slurm/settings.md")
        return
    yield Result("slurm", "OK", f"Slurm accepts the settings; queues: {', '.join(site.queues) or 'none'}")
    yield from (Result("slurm", "WARN", warning, "check that setting") for warning in warnings)
    queue = site.default_queue or next(iter(site.queues), "")
    demands = {"probe job": Demand(queue=queue)}
    if device := next(iter(site.gpus), ""):
        demands["GPU job"] = Demand(queue=queue, gpus=1, device="" if device == ANY_GPU else device)
    with _ports(settings, site) as ports:
        folders = [str(each) for each in (settings.storage_folder, settings.images_folder) if each and each.exists()]
        request = Request(site.address, ports, str(settings.python), folders)
        for check, demand in demands.items():
            try:
                report = asyncio.run(run_probe(site, request, demand, timeout))
            except TimeoutError as error:
                yield Result(check, "WARN", str(error), "to wait longer, add --timeout 3600")
            except (SlurmError, OSError) as error:
                yield Result(check, "FAIL", str(error), "see docs/slurm/troubleshooting.md")
            else:
                yield from _of_gpu(report) if demand.gpus else _of_node(report, request)


@contextlib.contextmanager
def _ports(settings: Settings, site: Site) -> Iterator[list[int]]:
    """That of the running server, or else one of our own."""
    info, state = DataFolder(settings.data_dir).server(), settings.data_dir / STATE
    if info is not None and state.is_dir():
        yield [Records(state).identity.port]
        return
    family = socket.AF_INET6 if ":" in settings.host else socket.AF_INET
    with socket.create_server((settings.host, site.port), family=family) as listener:
        yield [listener.getsockname()[1]]


def _of_node(report: Report, request: Request) -> Iterator[Result]:
    node = report.node
    problems = (
        (
            report.connection,
            f"{node} cannot reach",
            "set slurm_address and slurm_port to what nodes can reach",
        ),
        (
            report.folders,
            f"{node} cannot write to",
            "put slurm_folder and storage on a shared file system",
        ),
        (report.python, f"{node} cannot use {request.python}:", "install Wingbeat on the shared file system"),
    )
    for problem, what, todo in problems:
        if problem:
            yield Result("probe job", "FAIL", f"{what} {problem}", todo)
    if not any(problem for problem, _, _ in problems):
        yield Result("probe job", "OK", f"{node} reaches {request.address}, the shared folder and Python")
    if report.namespaces:
        detail = f"no mount namespaces on {node}: {report.namespaces}"
        yield Result("node namespaces", "WARN", detail, "pass secrets as variables, and image files by relative paths")
    if report.app_ports:
        detail = f"{node} cannot keep other users from the ports of apps: {report.app_ports}"
        yield Result("node app ports", "WARN", detail, "apps that require authentication need apps_open_ports")
    if not report.limits_memory:
        detail = f"Slurm puts jobs on {node} in no memory cgroup, so no task fails with OOMKilled"
        yield Result("node memory", "WARN", detail, "ask the site about ConstrainRAMSpace")


def _of_gpu(report: Report) -> Iterator[Result]:
    if report.gpus:
        yield Result("GPU job", "OK", f"{report.node} gave it CUDA_VISIBLE_DEVICES={report.gpus}")
    else:
        yield Result("GPU job", "WARN", f"{report.node} set no CUDA_VISIBLE_DEVICES", "check slurm_gpus")
