"""`wingbeat up`: check everything that can be checked before anything is changed, then serve."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

from wingbeat import __version__
from wingbeat.backup.locations import record_locations
from wingbeat.cli.client_config import owner_login
from wingbeat.cli.disk import check_disk
from wingbeat.cli.elsewhere import refuse_if_served_elsewhere, remember_slurm_settings
from wingbeat.cli.errors import EXIT_NOT_OWNER, CliError, check_database_driver, command, explained
from wingbeat.cli.interpreter import TaskPython, look_at
from wingbeat.cli.named_projects import unknown_projects
from wingbeat.cli.option_groups import CommonOptionsFirst
from wingbeat.cli.options import as_arguments, setting_options, settings_of
from wingbeat.cli.retrying import up_with
from wingbeat.cli.running import describe, endpoint_url, readiness, wait_until
from wingbeat.cli.served_settings import option_values, unapplied
from wingbeat.cli.systemd_unit import enter_own_scope, oom_warning
from wingbeat.cli.terminal import echo
from wingbeat.common.installation import MINIMUM_SDK, app_proxy, sdk_command, sdk_too_old
from wingbeat.common.log_files import rotate
from wingbeat.resources import DEFAULT_ORG
from wingbeat.server.local.folder import DataFolder, ServerInfo, listen, listen_near, port_is_free, process_start
from wingbeat.server.local.isolation import check_isolation
from wingbeat.settings.fields import DEFAULT_PORT
from wingbeat.settings.model import CONFIG_NAME, Settings
from wingbeat.settings.retired import remove_retired
from wingbeat.settings.slurm import parse_table

SLOW_START_SECONDS, READY_SECONDS = 30.0, 1800.0
"""A start can take minutes, with a large migration or a cold network file system."""
_LOG_VARIABLE = "_WINGBEAT_LOG"
"""How a server in the background learns where its output goes."""
_TAIL = 15
"""Lines of the log shown when the start fails."""

CTRL_C = (
    "Ctrl-C once:  reject new runs, wait up to {drain:g} s for running actions, then terminate them.\n"
    "Ctrl-C twice: terminate them now. Either way, the next `wingbeat up` resumes the runs."
)


@click.command(cls=CommonOptionsFirst)
@setting_options()
@click.option(
    "--detach/--foreground", "-d/-f", default=False, help="Run in the background, or in this terminal (default)."
)
def up(detach: bool, **values: Any) -> None:
    """Start the server, or show its endpoint if it is already running with the given settings."""
    settings = settings_of(values)
    folder = DataFolder(settings.data_dir)
    with explained(folder.path):
        if detach:
            _start_detached(settings, folder, as_arguments(values))
        else:
            sys.exit(_serve(settings, folder))


def _serve(settings: Settings, folder: DataFolder) -> int:
    _check_host(settings)
    check_disk(settings)
    check_database_driver(settings.database)
    folder.prepare()
    refuse_if_served_elsewhere(folder)
    while isinstance(held := _lock_or_find(folder), ServerInfo):
        if _say_running(settings, folder, held):
            return 0
    with held:
        folder.retract()  # What a server that was killed has left: nobody waits for its stop any more.
        python = _check_python(settings)
        _check_images(settings)
        _check_certificate(settings)
        _warn_of_private_storage(settings)
        configured = option_values(settings)
        _remove_retired_settings(folder)
        holds_session = enter_own_scope(settings, folder, held, detached=_LOG_VARIABLE in os.environ)
        _check_isolation(settings)
        # Held from here on: nobody else can take it, or answer for us, while the rest comes up.
        listener = _listen(settings, folder)
        port = int(listener.getsockname()[1])
        settings = settings.model_copy(update={"port": port})
        endpoint = endpoint_url(settings.host, port)
        folder.write_client_config(
            endpoint,
            org=DEFAULT_ORG,
            project=settings.project,
            domain=settings.domains[0],
            admin=owner_login(settings, endpoint),
        )
        folder.write_example()
        info = ServerInfo(
            pid=os.getpid(),
            started=process_start(os.getpid()),
            started_at=time.time(),
            endpoint=endpoint,
            version=__version__,
            python=str(python.path),
            python_version=python.version,
            sdk_version=python.sdk,
            log=os.environ.pop(_LOG_VARIABLE, ""),
            app_proxy=app_proxy(),
            retention=settings.retention,
            client_url=settings.client_url if settings.auth else "",
            trust_boundary=_trust_boundary(settings) if settings.auth else "",
            isolation=settings.isolation,
            settings=configured,
            host=socket.gethostname(),
            slurm_folder=str(settings.slurm_folder or ""),
            slurm_queues=tuple(parse_table(settings.slurm_queues)),
            holds_session=holds_session,
        )
        # Before anything is started: tasks of a server that is killed soon know this port.
        folder.keep_port(port)
        record_locations(settings)
        remember_slurm_settings(settings)
        folder.announce(info)
        try:
            threading.Thread(target=_greet, args=(settings, folder, info), daemon=True).start()
            # Only now: this import takes a while, and the checks above need none of it.
            from wingbeat.server.local.app import run_server

            return int(run_server(settings, listener))
        finally:
            folder.retract()


def _remove_retired_settings(folder: DataFolder) -> None:
    path = folder.path / CONFIG_NAME
    for line in remove_retired(path):
        echo(f"Removed `{line}` from {path}, because it no longer has a meaning.", err=True)


def _greet(settings: Settings, folder: DataFolder, info: ServerInfo) -> None:
    """Say where the server is as soon as it can be used."""
    if not wait_until(lambda: readiness(info.endpoint)[0], READY_SECONDS):
        return
    rule = "" if info.log else f"\n\n{CTRL_C.format(drain=settings.drain)}"
    echo(f"Wingbeat {__version__} is ready.\n{describe(folder, folder.server() or info)}{rule}")
    _warn_after_start(settings, info)


def _warn_after_start(settings: Settings, info: ServerInfo) -> None:
    if settings.systemd_scope and (risk := oom_warning(info)):
        echo(f"Warning: {risk}", err=True)
    for warning in unknown_projects(settings, info.endpoint):
        echo(f"Warning: {warning}", err=True)


def _check_host(settings: Settings) -> None:
    from wingbeat.server.web.gate import Gate

    settings.check_slurm()
    settings.check_auth()
    Gate(allow_remote=settings.allow_remote or settings.auth).check_host(settings.host)


def _check_isolation(settings: Settings) -> None:
    for warning in check_isolation(settings):
        echo(f"Warning: {warning}", err=True)


def _trust_boundary(settings: Settings) -> str:
    from wingbeat.server.local.confinement import sandbox_boundary, trust_boundary

    here = sandbox_boundary(settings) if settings.isolation == "sandbox" else trust_boundary()
    in_jobs = " Slurm jobs have all of that user's files, also the keys if their nodes see the data folder."
    return here + in_jobs if settings.slurm_folder else here


def _check_images(settings: Settings) -> None:
    if settings.images == "environments":
        return
    from wingbeat.plugins.container import INSTALL, works

    if why := asyncio.run(works(settings.images)):
        start = {"docker": "sudo systemctl start docker", "podman": "podman info", "apptainer": "apptainer version"}
        raise CliError(
            f"{settings.images} cannot build or run images on this machine: {why}. Omit --images to build images as "
            "virtual environments",
            (start if shutil.which(settings.images) else INSTALL)[settings.images],
        )


def _check_certificate(settings: Settings) -> None:
    if settings.apps_certificate in ("", "local"):
        return
    from wingbeat.apps.local.certificates import CertificateError, read_given

    certificate, key = (Path(path).expanduser() for path in (settings.apps_certificate, settings.apps_certificate_key))
    try:
        read_given(certificate, key if settings.apps_certificate_key else None)
    except CertificateError as error:
        raise CliError(f"apps cannot be served over TLS: {error}", up_with("--apps-certificate", "local")) from None


def _check_python(settings: Settings) -> TaskPython:
    python = look_at(settings.python)
    if python.problem:
        raise CliError(python.problem, python.remedy)
    if sdk_too_old(python.sdk, preinstalled=True):
        raise CliError(
            f"{python.path} has flyte {python.sdk}, and tasks need flyte {MINIMUM_SDK} or newer",
            sdk_command(python.path),
        )
    return python


def _warn_of_private_storage(settings: Settings) -> None:
    folder = settings.storage_folder
    if (settings.allow_remote or settings.allow_other_users) and folder and not settings.auth:
        echo(
            f"Warning: other users or machines may connect, but data is stored in the folder {folder}. To open Files, "
            "Dirs and DataFrames, clients without access to it need the client plugin, packages/wingbeat-client in "
            "Wingbeat's repository. Or use an object store, with the server option --storage s3://BUCKET/PREFIX",
            err=True,
        )


def _listen(settings: Settings, folder: DataFolder) -> socket.socket:
    """A socket at the port that was asked for, else the one used before, else a free one."""
    if settings.port is not None:
        listener = listen(settings.host, settings.port)
        if listener is None:
            raise _port_taken(settings, settings.port)
        return listener
    kept = folder.kept_port()
    if kept is None:
        return listen_near(settings.host, DEFAULT_PORT)
    listener = listen(settings.host, kept)
    if listener is not None:
        return listener
    listener = listen_near(settings.host, DEFAULT_PORT)
    echo(
        f"The previous port {kept} is in use by another program; using {listener.getsockname()[1]}. Tasks that are "
        "still running know only the old port, so their actions will be restarted.",
        err=True,
    )
    return listener


def _port_taken(settings: Settings, port: int) -> CliError:
    with listen_near(settings.host, port) as other:
        free = other.getsockname()[1]
    return CliError(
        f"port {port} on {settings.host} is in use by another program (set by {settings.origins['port']})",
        up_with("--port", str(free)),
    )


def _lock_or_find(folder: DataFolder) -> ExitStack | ServerInfo:
    """The lock, or the server that has it; one that is just starting or ending is waited for."""
    found: list[ExitStack | ServerInfo] = []

    def check() -> bool:
        answer = folder.lock() or folder.server()
        if answer is not None:
            found.append(answer)
        return bool(found)

    if not wait_until(check, 30):
        raise CliError(
            f"an unidentified process holds the lock {folder.lock_file}",
            command("fuser", "-v", folder.lock_file),
        )
    return found[0]


def _refuse_other_settings(settings: Settings, folder: DataFolder, info: ServerInfo) -> None:
    if others := unapplied(settings, info):
        raise CliError(
            f"the server is already running (pid {info.pid}) with another value of {', '.join(others)}; nothing was "
            "changed. Stop it, and repeat this command",
            command("wingbeat", "stop", "--data-dir", folder.path),
        )


def _say_running(settings: Settings, folder: DataFolder, info: ServerInfo) -> bool:
    """False, and says nothing, if that server exits meanwhile."""
    if not wait_until(lambda: readiness(info.endpoint)[0] or not info.is_alive(), READY_SECONDS):
        echo(f"The server (pid {info.pid}) is not ready yet: {readiness(info.endpoint)[1]}", err=True)
    elif not info.is_alive():
        return False
    _refuse_other_settings(settings, folder, info)
    echo(f"Wingbeat {info.version} is already running (pid {info.pid}).\n{describe(folder, info)}")
    stop = command("wingbeat", "stop", "--data-dir", folder.path)
    if info.version != __version__:
        echo(f"\nWingbeat {__version__} is installed; restart the server to use it:\n  {stop}", err=True)
    return True


def _start_detached(settings: Settings, folder: DataFolder, arguments: list[str]) -> None:
    # What would fail later fails here, in this terminal.
    _check_host(settings)
    check_disk(settings)
    check_database_driver(settings.database)
    folder.prepare()
    refuse_if_served_elsewhere(folder)
    running = folder.server()
    if running is not None and _say_running(settings, folder, running):
        return
    _check_python(settings)
    _check_images(settings)
    _check_certificate(settings)
    if settings.port is not None and not port_is_free(settings.host, settings.port):
        raise _port_taken(settings, settings.port)
    _warn_of_private_storage(settings)
    _check_isolation(settings)
    warnings = list(settings.warnings())
    if settings.slurm_folder:
        from wingbeat.server.local.slurm import site_of

        warnings += site_of(settings).warnings
    for warning in warnings:
        echo(f"Warning: {warning}", err=True)
    _remove_retired_settings(folder)
    log = folder.log_file
    rotate(log)
    with log.open("ab") as output:
        os.fchmod(output.fileno(), 0o600)
        begin = output.tell()
        # A session of its own: the terminal's end and its Ctrl-C are not for it. -P: no modules of the current folder.
        child = subprocess.Popen(
            [sys.executable, "-P", "-m", "wingbeat.cli", "up", "--foreground", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            env={**os.environ, _LOG_VARIABLE: str(log)},
        )
    ready: list[ServerInfo] = []

    def check() -> bool:
        ended = child.poll() is not None
        info = folder.server()
        if info is not None and (info.pid == child.pid or ended) and readiness(info.endpoint)[0]:
            ready.append(folder.server() or info)  # It may have added warnings meanwhile.
        return bool(ready) or ended

    if not (in_time := wait_until(check, SLOW_START_SECONDS)):
        echo(f"The server is still starting. Its log is {log}", err=True)
        in_time = wait_until(check, READY_SECONDS - SLOW_START_SECONDS)
    if ready:
        if ready[0].pid != child.pid:
            _refuse_other_settings(settings, folder, ready[0])
        said = "is ready" if ready[0].pid == child.pid else "is already running"
        stop = command("wingbeat", "stop", "--data-dir", folder.path)
        echo(f"Wingbeat {ready[0].version} {said} (pid {ready[0].pid}).\n{describe(folder, ready[0])}")
        echo(f"\nStop it:\n  {stop}")
        _warn_after_start(settings, ready[0])
        return
    why = f"exited with code {child.returncode}" if in_time else f"was not ready within {READY_SECONDS:g} s"
    if not in_time:
        child.terminate()
        child.wait()
    if child.returncode == EXIT_NOT_OWNER:
        echo("".join(_tail(log, begin).rpartition("Error: ")[1:]), err=True)
        sys.exit(EXIT_NOT_OWNER)
    echo(_tail(log, begin), err=True)
    raise CliError(
        f"the server {why}; the last lines of its log {log} are above",
        command("wingbeat", "doctor", "--data-dir", folder.path),
    )


def _tail(log: Path, begin: int) -> str:
    with log.open("rb") as file:
        file.seek(max(begin, log.stat().st_size - 65536))
        return "\n".join(file.read().decode(errors="replace").splitlines()[-_TAIL:])
