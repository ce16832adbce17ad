"""`wingbeat run`: `flyte run`, followed to its result."""

from __future__ import annotations

import contextlib
import gc
import io
import json
import sys
import traceback
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NoReturn

import click
import msgspec

from wingbeat.auth.principal import Role
from wingbeat.cli.client_config import read_config
from wingbeat.cli.elsewhere import refuse_if_elsewhere
from wingbeat.cli.errors import EXIT_FAILED, EXIT_NOT_RUNNING, EXIT_USAGE, CliError, command, explained
from wingbeat.cli.flyte_config import refuse_other_encoding, selected_file
from wingbeat.cli.following import ending
from wingbeat.cli.following.connection import SERVER_OPTIONS, Connection, Run, given, run_options
from wingbeat.cli.following.session import Session, json_option
from wingbeat.cli.options import as_arguments, settings_of
from wingbeat.cli.recovery import recovery_labels, recovery_options
from wingbeat.cli.recovery_plan import PlanPrinter
from wingbeat.cli.requirements import ShortageReport, cap_option, require_role
from wingbeat.cli.server import chosen_values
from wingbeat.cli.target import find_target
from wingbeat.cli.terminal import echo
from wingbeat.common.text import safe
from wingbeat.resources.caps import CAP_RESOURCES, LABEL_CAP_RESOURCES
from wingbeat.resources.reuse import LABEL_OBSERVE
from wingbeat.sdk.client import launcher
from wingbeat.sdk.client.starts import hidden_reason
from wingbeat.sdk.needs import unmet

_SUBCOMMANDS = ("hello", "deployed-task", "python-script")
_NOT_REPEATED = ("name", "follow")
"""Options that the command to continue leaves out."""
_REPEATED_WHEN_CAPPING = ("recover", "reuse", "rerun", "reuse_unchanged", "dry_run", "manual")


class RunCommand(click.Command):
    """Parses the options of `flyte run` too. They are not in `params`, so that `--help` needs no SDK."""

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        flyte = {option.name: option for option in ctx.meta.get(__name__, ())}
        return [*(each for each in super().get_params(ctx) if each.name not in flyte), *flyte.values()]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args and args[0] not in ctx.help_option_names:
            if problem := unmet(launcher.NEEDS):
                message = (
                    f"the installed SDK does not fit `wingbeat run`: {problem}. Use `flyte run` and `wingbeat watch`"
                )
                raise CliError(message, command("wingbeat", "doctor"))
            ctx.meta[__name__] = launcher.run_options()
        return super().parse_args(ctx, args)


class RunSession(Session):
    """A session that submits its run. The warnings that it prints before the run exists are also in its JSON."""

    def __init__(self, *, as_json: bool) -> None:
        super().__init__(as_json=as_json)
        self._warnings: list[str] = []

    def warn(self, message: str) -> None:
        self._warnings.append(message)
        echo(f"Warning: {safe(message)}", err=True)

    def finish(self, result: dict[str, Any], *, success: bool) -> NoReturn:
        warnings = list(dict.fromkeys([*self._warnings, *result.get("warnings", ())]))
        super().finish({**result, "warnings": warnings}, success=success)


@click.command(cls=RunCommand, params=list(recovery_options()), context_settings={"allow_interspersed_args": False})
@click.argument("arguments", metavar="FILE TASK [INPUTS]", nargs=-1, required=True)
@click.option("--observe", is_flag=True, help="Record the files and addresses that each task uses, for recoveries.")
@cap_option
@run_options
@json_option
def run(
    arguments: tuple[str, ...],
    as_json: bool,
    recover: str | None,
    reuse: tuple[str, ...],
    rerun: tuple[str, ...],
    reuse_unchanged: bool,
    dry_run: bool,
    **values: Any,
) -> None:
    """Run a task, show its progress and output, and end with its result or its first failure.

    It takes everything that `flyte run` takes: options such as --name, --env, --image and --local before FILE, and the
    task's inputs after TASK. `wingbeat run FILE TASK --help` lists those. If no server is configured, it starts one.

    The exit code is 0 only if the run succeeded. Ctrl-C detaches, and the run goes on.
    """
    labels = recovery_labels(recover, reuse, rerun, reuse_unchanged=reuse_unchanged, dry_run=dry_run)
    local = values["local"] or values["tracked"]
    if labels and local:
        raise click.UsageError("--recover continues a run on a server; remove --local or --tracked")
    if values["observe"] and local:
        raise click.UsageError("--observe needs a run on a server; remove --local or --tracked")
    if values["cap_resources"] and local:
        raise click.UsageError(f"a local run ignores resource requests; remove {CAP_RESOURCES}")
    if arguments[0] not in _SUBCOMMANDS and not Path(arguments[0]).exists():
        raise CliError(f"the file {arguments[0]} does not exist", command("wingbeat", "run", "--help"), EXIT_USAGE)
    session = RunSession(as_json=as_json)
    with session.detachable():
        only_asks = arguments[-1] == "--help" or (len(arguments) == 1 and arguments[0] != "hello")
        serverless = (values["local"] and not values["tracked"]) or (only_asks and arguments[0] != "deployed-task")
        connection = None if serverless else connect(values)
        if connection:
            if only_asks:
                connection.check()
            else:
                require_runner(connection, values)
            connection.server.unset_other_login()
        printer = plan_printer(connection, values, dry_run=dry_run) if labels else None
        result = launch(session, connection, labels, values, arguments, printer)
        plan, problem = (printer.as_json(), printer.problem) if printer else (None, "")
        if isinstance(result, launcher.Draft):
            if plan is None:
                raise CliError(f"there is no plan: {problem}", "")
            session.finish(plan, success=True)
        if isinstance(result, launcher.Submitted):
            connection = connection or Connection(values)  # The last input was the text `--help`.
            started, own = started_run(connection, result, values), own_arguments(connection, values, arguments)
            if problem:
                session.warn(f"the run has started without a plan: {problem}")
            link = result.debug_url if values["debug"] else None
            outcome = session.follow(started, own=own, link=link, plan=printer.plan if printer else None)
            session.end(started, outcome, own, plan)
        if isinstance(result, launcher.Failed) and not result.local:
            raise not_started(connection, result)
        if result:
            _end_local(session, result)
        if "--help" not in arguments:
            raise CliError("name a task to run", command("wingbeat", "run", *arguments, "--help"), EXIT_USAGE)


def started_run(connection: Connection, result: launcher.Submitted, values: Mapping[str, Any]) -> Run:
    if (result.project, result.domain) != (connection.project, connection.domain):  # --run-project
        connection = Connection({**values, "project": result.project, "domain": result.domain})
        connection.options += ["--project", result.project, "--domain", result.domain]
    return Run(connection, result.name)


def own_arguments(connection: Connection, values: Mapping[str, Any], arguments: Sequence[str]) -> list[str]:
    """What the command to continue the run repeats."""
    own = [option for option, name in ((CAP_RESOURCES, "cap_resources"), ("--observe", "observe")) if values[name]]
    return [*connection.options, *own, *_flyte_options(values, but=_NOT_REPEATED), *_relative(arguments)]


def require_runner(connection: Connection, values: Mapping[str, Any]) -> None:
    """Raises CliError. The SDK would find out only when it uploads the code, and would not name the role."""
    require_role(connection, Role.RUNNER, "starting a run", values.get("run_project") or "")


def not_started(connection: Connection | None, result: launcher.Failed) -> CliError:
    message = f"the run was not started: {hidden_reason(result.error) or result.error}"
    if connection:
        message = connection.server.adapted(message)
        if connection.project in message:
            message = connection.server.with_scope_origin(message)
    return CliError(message, "")


def connect(values: Mapping[str, Any]) -> Connection:
    """Starts the data folder's server only if nothing names a server."""
    target = find_target(chosen_values(dict(values)), follow_flyte=True)
    folder, own = target.folder, {name: values[name] for name in ("config", "data_dir")}
    if not target.endpoint and folder.server() is None:
        refuse_if_elsewhere(folder, own)
        from wingbeat.cli.running import data_dir_option
        from wingbeat.cli.up import _start_detached

        settings = settings_of(own)
        if "authType" in (read_config(folder.client_config).get("admin") or {}) and not settings.auth:
            message = f"the server of {folder.path} is not running. It had --auth, so start it with its own options"
            start = command("wingbeat", "up", "--detach", "--auth", *data_dir_option(folder))
            raise CliError(message, start, EXIT_NOT_RUNNING)
        with explained(folder.path), contextlib.redirect_stdout(io.StringIO()):
            _start_detached(settings, folder, as_arguments(own))
        stop = command("wingbeat", "stop", *data_dir_option(folder))
        echo(f"Started the local server, because none is configured. Stop it with: {stop}")
    return Connection(values)


def plan_printer(connection: Connection | None, values: Mapping[str, Any], *, dry_run: bool) -> PlanPrinter | None:
    """Without a connection the command probably prints help, but `--help` can also be the value of an input."""
    if problem := unmet(launcher.REVIEW_NEEDS):
        message = f"the installed SDK does not allow a plan: {problem}"
        if dry_run:
            raise CliError(message, command("wingbeat", "doctor"))
        echo(f"Warning: {message}", err=True)
        return None
    if connection is None and not dry_run:
        return None
    return PlanPrinter(connection or Connection(values), dry_run=dry_run)


def launch(
    session: RunSession,
    connection: Connection | None,
    labels: Mapping[str, str],
    values: Mapping[str, Any],
    arguments: Sequence[str],
    printer: PlanPrinter | None,
) -> launcher.Result | None:
    def follow_build(build: launcher.Submitted) -> None:
        if connection:
            session.follow(Run(connection, build.name, build.project, build.domain), is_build=True)

    server = [str(word) for word in connection.server.client] if connection else []
    if "--config" not in server:
        refuse_other_encoding(selected_file())
    scope = {name: getattr(connection, name) if connection else values[name] for name in ("project", "domain")}
    if arguments[0] == "deployed-task":  # The SDK would ask for these, unless its configuration has them.
        scope |= {f"run-{name}": value for name, value in scope.items()}
    options = [*(f"--{name}={value}" for name, value in scope.items() if value), *_flyte_options(values)]
    key_file = connection.server.key_file if connection else ""
    key_file = key_file and str(Path(key_file).absolute())
    check = _shortage_report(session, connection, values, arguments) if connection else None
    if values["observe"]:
        labels = {**labels, LABEL_OBSERVE: "true"}
    if values["cap_resources"]:
        labels = {**labels, LABEL_CAP_RESOURCES: "true"}
    gc.freeze()  # Importing a large library would otherwise start a collection of all that is loaded so far.
    try:
        return launcher.Launcher(labels, follow_build, session.warn, key_file, printer, check)(
            [*server, "run", *options, *_relative(arguments)], unwind=not values["tui"]
        )
    except click.ClickException as error:
        raise _load_error(error, arguments) from None


def _shortage_report(
    session: RunSession, connection: Connection, values: Mapping[str, Any], arguments: Sequence[str]
) -> ShortageReport:
    context = click.get_current_context()
    return ShortageReport(
        connection,
        session.warn,
        scope=(values.get("run_project") or connection.project, values.get("run_domain") or connection.domain),
        capped=values["cap_resources"],
        verb=context.command.name or "run",
        repeat=[*_own_options(context), *own_arguments(connection, values, arguments)],
    )


def _own_options(context: click.Context) -> Iterator[str]:
    """Those that were given, of the options that only `wingbeat run` or `wingbeat dev` has."""
    for option in context.command.params:
        if option.name in _REPEATED_WHEN_CAPPING and given(option.name):
            yield from _words(option, context.params[option.name])


def _words(option: Any, value: Any) -> Iterator[str]:
    flag = max(option.opts, key=len)
    for each in value if option.multiple else [value]:
        yield from (flag,) if option.is_flag else (flag, str(each))


def _flyte_options(values: Mapping[str, Any], but: Sequence[str] = ()) -> Iterator[str]:
    """The options of `flyte run` that were given, other than those that select the server."""
    for option in launcher.run_options():
        if given(option.name) and option.name not in (*SERVER_OPTIONS, *but):
            yield from _words(option, values[option.name])


def _relative(arguments: Sequence[str]) -> list[str]:
    """After `--`, Click passes on a file name that looks like an option."""
    return [f"./{arguments[0]}" if arguments[0].startswith("-") else arguments[0], *arguments[1:]]


def _load_error(error: click.ClickException, arguments: Sequence[str]) -> CliError:
    """The SDK wraps an error once for each level of its command, and drops the traceback of the user's file."""
    cause: BaseException = error
    while isinstance(cause, click.ClickException) and cause.__cause__:
        cause = cause.__cause__
    own = _own_traceback(cause)
    if len(own) > 1 and not isinstance(cause, click.ClickException):
        return CliError("\n".join([f"{arguments[0]} cannot be loaded:", *own]), "")
    if isinstance(cause, KeyError) and cause.args[:1] == tuple(arguments[1:2]):
        listing = command("wingbeat", "run", arguments[0], "--help")
        return CliError(f"{arguments[0]} has no task {arguments[1]!r}", listing, EXIT_USAGE)
    if isinstance(cause, click.UsageError):
        listing = command("wingbeat", "run", *arguments[:2], "--help")
        return CliError(cause.format_message().strip(), listing, EXIT_USAGE)
    return CliError(error.format_message().replace("Error invoking command: ", ""), "", EXIT_FAILED)


def _own_traceback(error: BaseException) -> list[str]:
    """From the user's first frame on, without those of the SDK. Only the exception if there is no such frame."""
    import flyte

    ours = (str(Path(flyte.__file__).parent), str(Path(launcher.__file__).parents[2]), "<frozen ")
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(ours)]
    while frames and frames[0].filename.startswith((sys.prefix + "/lib", sys.base_prefix + "/lib")):
        del frames[0]
    head = ["Traceback (most recent call last):\n", *traceback.format_list(frames)] if frames else []
    last = traceback.format_exception_only(error)
    return [
        each.rstrip("\n") for each in (*head, *(last if head or isinstance(error, SyntaxError) else ["".join(last)]))
    ]


def _end_local(session: Session, result: launcher.RanLocally | launcher.Failed) -> NoReturn:
    if isinstance(result, launcher.Failed):
        message = f"{type(result.error).__name__}: {result.error}"  # The SDK has logged the traceback.
        echo(f"\nThe local run failed: {message}")
        session.finish({"phase": "failed", "outputs": None, "error": message}, success=False)
    outputs = {name: _as_json(value, result.literals.get(name)) for name, value in result.outputs.items()}
    echo("\n".join(ending.data_lines("Outputs", {"values": outputs, "problem": ""})))
    session.finish({"phase": "succeeded", "outputs": outputs, "error": None}, success=True)


def _as_json(value: Any, literal: Any) -> Any:
    """As a server reports the output, if there is a literal with a JSON form."""
    from wingbeat.resources.literal_json import to_json

    if literal is not None:
        with contextlib.suppress(ValueError):
            return to_json(literal)
    return json.loads(msgspec.json.encode(value, enc_hook=_plain))


def _plain(value: Any) -> Any:
    """For what is no dataclass, collection or scalar: Pydantic models, which include files, and anything else."""
    return value.model_dump() if hasattr(value, "model_dump") else str(value)
