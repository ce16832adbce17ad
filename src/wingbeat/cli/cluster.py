"""What the commands for a Kubernetes cluster share: options, settings, errors."""

from __future__ import annotations

import importlib.util
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import rich_click as click

from wingbeat.cli.errors import EXIT_USAGE, CliError, check_database_driver, command
from wingbeat.cli.options import Decorator
from wingbeat.installation import extra_command


def option(name: str, **how: Any) -> Decorator:
    """An option that can be given as an environment variable too, as deployments do."""
    variable = "WINGBEAT_" + name.strip("-").split("/")[0].upper().replace("-", "_")
    return click.option(name, envvar=variable, show_envvar=True, **how)


_OPTIONS = (
    option("--storage", required=True, metavar="URI", help="Object store for task data, e.g. s3://bucket/prefix."),
    option("--endpoint", required=True, metavar="URL", help="URL of the control plane, as seen from task pods."),
    option("--namespace", default="flyte", show_default=True, help="Namespace of the TaskActions and their pods."),
    option(
        "--kubeconfig",
        default="",
        metavar="FILE",
        help="Kubeconfig file. Default: the pod's service account, else the same as kubectl.",
    ),
    option("--context", default="", help="Kubeconfig context to use."),
    option("--pods", type=click.Path(path_type=Path), metavar="FILE", help="YAML file with pod settings."),
    option(
        "--webhook-port",
        default=0,
        help="Port of the admission webhook that injects secrets into pods; `wingbeat manifests` uses 9443. Default: "
        "disabled.",
    ),
    option("--queues", default="", metavar="NAME=LIMIT[:PRIORITY],...", help="Named queues, as in `wingbeat up`."),
    option("--connectors", default="", metavar="URL,...", help="Connector servers, as in `wingbeat up`."),
    option(
        "--connector-jobs", default=1000, show_default=True, help="Maximum concurrent connector jobs per task type."
    ),
    option(
        "--log-links",
        default="",
        metavar="NAME=URL,...",
        help="Log links shown for every attempt, as in `wingbeat up`.",
    ),
    option("--lease/--no-lease", default=True, help="Use leader election, so that extra replicas stand by."),
    option(
        "--max-system-failures", default=3, show_default=True, help="Consecutive system failures tolerated per action."
    ),
    option("--gc-ttl", default=3600.0, show_default=True, help="Seconds until finished TaskActions are deleted."),
    option("--log-level", default="info", show_default=True),
    option("--log-format", type=click.Choice(["auto", "text", "json"]), default="auto", show_default=True),
)


def cluster_options(function: Callable[..., Any]) -> Callable[..., Any]:
    for each in reversed(_OPTIONS):
        function = each(function)
    return function


def check_packages() -> None:
    if importlib.util.find_spec("aiohttp") is None:
        raise CliError(
            "the Kubernetes dependencies are not installed",
            extra_command("kubernetes"),
        )


@contextmanager
def on_cluster(values: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """The options as fields of `ClusterSettings`, with logs set up; errors of what is done with them are explained."""
    check_packages()
    check_database_driver(values.get("database") or "")
    from wingbeat.kubernetes import CredentialsError, Unreachable, load_credentials

    usage = command("wingbeat", click.get_current_context().command.name or "", "--help")
    pods, lease, queues = values.pop("pods"), values.pop("lease"), values.pop("queues")
    try:
        # What is quickly seen to be wrong is said before the rest is loaded.
        if pods is not None:
            values["pods"] = pod_settings(pods, usage)
        values["queues"] = _queues(queues)
        values["connectors"] = connector_addresses(values["connectors"])
        values["log_links"] = _log_links(values["log_links"])
        load_credentials(values["kubeconfig"], values["context"])
        if lease:
            values["identity"] = f"{os.environ.get('POD_NAME') or socket.gethostname()}_{os.getpid()}"
        from wingbeat.server.kubernetes.cluster import LeaseLost, NotInstalled
        from wingbeat.server.local.app import configure_logging
        from wingbeat.server.web.gate import ListenRefused
        from wingbeat.storage import StorageUnavailable

        configure_logging(values.pop("log_level"), values.pop("log_format"))
        try:
            yield values
        except StorageUnavailable as error:
            raise CliError(str(error), usage, EXIT_USAGE) from error
        except ListenRefused as error:
            raise CliError(str(error), usage, EXIT_USAGE) from error
        except NotInstalled as error:
            raise CliError(str(error), command("wingbeat", "manifests", "--help")) from error
        except LeaseLost as error:
            raise CliError(str(error), f"kubectl get lease -n {values['namespace']}") from error
    except CredentialsError as error:
        raise CliError(str(error), "kubectl config get-contexts", EXIT_USAGE) from error
    except Unreachable as error:
        raise CliError(str(error), "kubectl get --raw /readyz") from error


@contextmanager
def checking(option: str) -> Iterator[None]:
    """What cannot be understood is the fault of this option."""
    try:
        yield
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint=option) from None


def connector_addresses(text: str) -> tuple[str, ...]:
    from wingbeat.server.config.quantities import parse_addresses

    with checking("--connectors"):
        return parse_addresses(_parts(text))


def _log_links(text: str) -> dict[str, str]:
    from wingbeat.server.config.quantities import parse_links, split_links

    with checking("--log-links"):
        return parse_links(split_links(text))


def _parts(text: str) -> list[str]:
    return [part.strip() for part in text.split(",") if part.strip()]


def _queues(text: str) -> Any:
    from wingbeat.machine import Queue
    from wingbeat.server.config.quantities import parse_queues

    with checking("--queues"):
        return {name: Queue(*given) for name, given in parse_queues(_parts(text)).items()}


def pod_settings(path: Path, usage: str) -> Any:
    import msgspec

    from wingbeat.plugins.pod import PodSettings

    try:
        return msgspec.yaml.decode(path.read_bytes(), type=PodSettings)
    except OSError as error:
        raise CliError(f"cannot read the pod settings {path}: {error.strerror}", usage, EXIT_USAGE) from None
    except msgspec.MsgspecError as error:
        raise CliError(f"invalid pod settings in {path}: {error}", usage, EXIT_USAGE) from None
