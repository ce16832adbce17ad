"""`wingbeat install`: the namespace, its Secrets, the Helm release and the first user."""

from __future__ import annotations

import base64
import contextlib
import io
import itertools
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from wingbeat.cli.cluster import check_packages, checking
from wingbeat.cli.env_file import read_env_file
from wingbeat.cli.errors import EXIT_USAGE, CliError, command
from wingbeat.cli.manifests import check_values, read_values
from wingbeat.cli.options import no_credential
from wingbeat.cli.rollout import Rollout
from wingbeat.cli.terminal import echo
from wingbeat.network.database_url import check_url

RELEASE, BUCKET_SECRET, DATABASE_SECRET = "wingbeat", "bucket-access", "postgres"
ADMIN_FOLDER = Path("wingbeat-admin")
DEFAULTS: dict[str, Any] = {
    "restrictedTasks": True,
    "taskUser": 1000,
    "createPriorityClass": True,
    "upgradeStrategy": "auto",
    "resources": {"limits": {"cpu": "1"}},
}
"""The values of the guide. The chart cannot assume the images, RBAC permissions and quotas that they are for."""
HELM_VERSION = (3, 14)
"""The first with `--reset-then-reuse-values`, which upgrades need."""
POLL_SECONDS = 2.0
ADD_ADMIN = (
    "cd /tmp && wingbeat users add admin --role admin --endpoint http://127.0.0.1:8090 >&2 && "
    "tar -c --remove-files wingbeat-admin"
)
_HELP = command("wingbeat", "install", "--help")
_FILE = click.Path(path_type=Path, exists=True, dir_okay=False)


@click.command()
@click.option("--image", help="The image that you built from deploy/Containerfile.")
@click.option("--storage", metavar="URI", help="Object store for task data, e.g. s3://bucket/prefix.")
@click.option("--storage-env", type=_FILE, metavar="FILE", help="The bucket's keys and settings, as NAME=VALUE lines.")
@click.option(
    "--database",
    envvar="WINGBEAT_DATABASE",
    metavar="URL",
    callback=no_credential,
    help="A PostgreSQL URL, for two replicas; with a password, set WINGBEAT_DATABASE instead. Default: one replica "
    "with SQLite on a volume.",
)
@click.option("--namespace", default="wingbeat", show_default=True, help="Created if it does not exist.")
@click.option("--values", type=_FILE, metavar="FILE", help="Further Helm chart values. Options override them.")
@click.option(
    "--chart",
    type=click.Path(path_type=Path),
    default="deploy/helm/wingbeat",
    show_default=True,
    help="The chart's folder or archive.",
)
@click.option("--timeout", default=300, show_default=True, type=click.IntRange(1), help="Seconds to wait for the pods.")
@click.option("--take-over", metavar="TOKEN", help="Take the database and storage from their current owner.")
def install(
    image: str | None,
    storage: str | None,
    storage_env: Path | None,
    database: str | None,
    namespace: str,
    values: Path | None,
    chart: Path,
    timeout: int,
    take_over: str | None = None,
) -> None:
    """Install the whole back end in kubectl's current cluster, and create its first user."""
    check_packages()
    options = {
        "image": image,
        "storage": storage,
        "storageSecret": storage_env and BUCKET_SECRET,
        "databaseSecret": database and DATABASE_SECRET,
    }
    chosen = _values(values, {name: value for name, value in options.items() if value}, namespace)
    if take_over:
        chosen["settings"] = (chosen.get("settings") or {}) | {"take_over": take_over}
    secrets = {BUCKET_SECRET: _read_variables(storage_env)} if storage_env else {}
    if database:
        with checking("--database"):
            check_url(database, strict=True)
        secrets[DATABASE_SECRET] = {"url": database}
    auth = chosen.get("auth", True)
    _check_tools(chart)
    _refuse_existing(namespace, chart)
    folder = _key_folder() if auth else ADMIN_FOLDER
    if chosen["createPriorityClass"] and not chosen.get("priorityClassName") and not _may_create_priority_class():
        chosen["createPriorityClass"] = False
        echo(
            "Warning: you may not create a PriorityClass, so on a full cluster tasks can take the server's place. "
            "Ask an administrator for one, and set the value `priorityClassName`.",
            err=True,
        )
    echo(f"Installing in namespace {namespace} ...")
    _create_namespace(namespace, restricted=chosen["restrictedTasks"])
    for name, variables in secrets.items():
        _apply_secret(namespace, name, variables)
    _install_chart(namespace, chart, chosen, timeout)
    if auth and not _add_admin(namespace, folder):
        echo("Wingbeat is running. Its database already has the user admin, whose keys stay valid.")
        return
    echo(f"Wingbeat is running{f', and {folder} has the key of its first user' if auth else ''}. Next:")
    if not chosen.get("publicUrl") and not chosen.get("ingress", {}).get("enabled"):
        echo(f"  kubectl port-forward -n {namespace} service/wingbeat 8090 8091 >/dev/null & FORWARD=$!")
    echo(f"  source {folder}/activate" if auth else f"  helm get notes {RELEASE} -n {namespace}")


def _values(file: Path | None, options: dict[str, Any], namespace: str) -> dict[str, Any]:
    """Only what differs from the chart's defaults, so that later charts can change those."""
    given = (read_values(file, DEFAULTS) if file else DEFAULTS) | options
    if given.get("podSecurityContext") is not None and not (file and "taskUser" in read_values(file, {})):
        del given["taskUser"]  # The cluster or that context chooses the user.
    if given.get("mode", "serve") != "serve":
        raise CliError("this command installs only `mode: serve`; use Helm for the controller", _HELP, EXIT_USAGE)
    try:
        check_values(given, namespace)
        if file and "cpu" not in ((read_values(file, {}).get("resources") or {}).get("limits") or {}):
            _fit_cpu_limit(given["resources"])
    except ValueError as error:
        raise CliError(str(error), _HELP, EXIT_USAGE) from None
    return given


def _fit_cpu_limit(resources: dict[str, Any]) -> None:
    """The default limit must not be below a request of the user's. Raises ValueError."""
    from wingbeat.plugins.common.quantities import parse_quantity

    request, limits = (resources.get("requests") or {}).get("cpu"), resources.get("limits") or {}
    if request and limits.get("cpu") and parse_quantity(str(request)) > parse_quantity(str(limits["cpu"])):
        resources["limits"] = limits | {"cpu": request}


def _read_variables(file: Path) -> dict[str, str]:
    try:
        return read_env_file(file)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--storage-env") from None


def _check_tools(chart: Path) -> None:
    if missing := [name for name in ("kubectl", "helm") if shutil.which(name) is None]:
        raise CliError(f"install {' and '.join(missing)} first, which this command runs", _HELP, EXIT_USAGE)
    if not chart.exists():
        raise CliError(
            f"there is no chart at {chart}; run this in Wingbeat's checkout, or set --chart", _HELP, EXIT_USAGE
        )
    _check_helm_version()


def _check_helm_version() -> None:
    said = subprocess.run(("helm", "version", "--short"), capture_output=True, errors="replace", check=False).stdout
    if (found := re.search(r"v(\d+)\.(\d+)", said)) and (int(found[1]), int(found[2])) < HELM_VERSION:
        message = f"Helm {found[1]}.{found[2]} is too old; install {HELM_VERSION[0]}.{HELM_VERSION[1]} or later"
        raise CliError(message, "helm version", EXIT_USAGE)


def _key_folder() -> Path:
    """For the first user's key. An existing folder may hold the only key of this or another installation."""
    if not os.access(".", os.W_OK):
        raise CliError("this folder is not writable, and the first user's key would go here", _HELP, EXIT_USAGE)
    numbered = (Path(f"{ADMIN_FOLDER}-{number}") for number in itertools.count(2))
    return next(each for each in itertools.chain([ADMIN_FOLDER], numbered) if not os.path.lexists(each))


def _may_create_priority_class() -> bool:
    asked = ("kubectl", "auth", "can-i", "create", "priorityclasses.scheduling.k8s.io", "--all-namespaces")
    return not subprocess.run(asked, capture_output=True, check=False).stdout.startswith(b"no")


def _encode(value: Any) -> bytes:
    return json.dumps(value, default=str).encode()  # YAML has dates, which Helm takes as text.


def _run(*words: str | Path, send: Any = None, advice: str = "kubectl auth can-i --list") -> bytes:
    """`send` goes to standard input as JSON, which keeps secrets out of the process list."""
    done = subprocess.run(words, input=_encode(send), capture_output=True, check=False)
    if done.returncode:
        raise CliError(f"`{words[0]} {words[1]}` failed: {done.stderr.decode(errors='replace').strip()}", advice)
    return done.stdout


def _refuse_existing(namespace: str, chart: Path) -> None:
    """A release that has never run may be installed again."""
    try:
        history = _run("helm", "history", RELEASE, "-n", namespace, "-o", "json", advice="kubectl cluster-info")
    except CliError as error:
        if "release: not found" in error.message:
            return
        raise
    states = [each["status"] for each in json.loads(history)]
    if states[-1] != "uninstalled" and {"deployed", "superseded"} & {*states}:
        upgrade = command("helm", "upgrade", RELEASE, chart, "-n", namespace, "--reset-then-reuse-values")
        raise CliError(f"Wingbeat is already installed in namespace {namespace}; change it with Helm", upgrade)


def _create_namespace(namespace: str, *, restricted: bool) -> None:
    """An existing one keeps its Pod Security level, because it may have other pods."""
    if not _run("kubectl", "get", "namespace", namespace, "--ignore-not-found", "-o", "name"):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"} if restricted else {}
        body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}}
        _run("kubectl", "create", "-f", "-", send=body)


def _apply_secret(namespace: str, name: str, variables: dict[str, str]) -> None:
    """Server-side apply refuses to overwrite what someone else has put there."""
    data = {key: base64.b64encode(value.encode()).decode() for key, value in variables.items()}
    body = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace}, "data": data}
    advice = command("kubectl", "describe", "secret", name, "-n", namespace)
    _run("kubectl", "apply", "--server-side", "--field-manager=wingbeat-install", "-f", "-", send=body, advice=advice)


def _install_chart(namespace: str, chart: Path, values: dict[str, Any], timeout: int) -> None:
    # Pods of a failed attempt would keep the variables of its Secrets.
    options = ("-n", namespace, "--wait", f"--timeout={timeout}s")
    _run("helm", "uninstall", RELEASE, *options, "--ignore-not-found")
    rollout = Rollout(lambda *words: json.loads(_run("kubectl", "get", *words, "-n", namespace, "-o", "json"))["items"])
    if causes := _helm_install((RELEASE, chart.absolute(), *options), values, rollout):
        again = "Correct the options, or the files that they name, and run this command again."
        raise CliError("\n".join([*causes, again]), command("kubectl", "describe", "pods", "-n", namespace))


def _helm_install(arguments: Sequence[str | Path], values: dict[str, Any], rollout: Rollout) -> list[str]:
    """Why it failed, or nothing. Helm is stopped as soon as waiting cannot help."""
    words, pipe = ("helm", "install", *arguments, "-f", "-"), subprocess.PIPE
    with tempfile.TemporaryFile() as file:
        file.write(_encode(values))
        file.seek(0)
        with subprocess.Popen(words, stdin=file, stdout=subprocess.DEVNULL, stderr=pipe, errors="replace") as helm:
            try:
                while True:
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        said = helm.communicate(timeout=POLL_SECONDS)[1].strip()
                        return [*rollout.warnings(), f"`helm install` failed: {said}"] if helm.returncode else []
                    with contextlib.suppress(CliError):  # Helm reports an outage that lasts.
                        if cause := rollout.failure():
                            return [cause]
            finally:
                helm.terminate()  # It marks the release as failed.
                helm.communicate()


def _add_admin(namespace: str, folder: Path) -> bool:
    """False if the database has that user, as after a takeover or a reinstallation."""
    server = ("kubectl", "exec", "-n", namespace, "deployment/wingbeat", "--")
    try:
        archive = _run(*server, "sh", "-c", ADD_ADMIN)
    except CliError as error:
        if "user 'admin' already exists" in error.message:
            return False
        notes = command("helm", "get", "notes", RELEASE, "-n", namespace)
        raise CliError(f"Wingbeat is installed, but no user was added: {error.message}", notes) from None
    folder.mkdir(mode=0o700)
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for member in files:
            if member.isfile() and (content := files.extractfile(member)):
                target = folder / Path(member.name).name
                target.touch(mode=0o600)
                target.write_bytes(content.read())
    return True
