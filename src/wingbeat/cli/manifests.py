"""`wingbeat manifests`: what to apply to a cluster for `wingbeat controller` or `wingbeat serve`."""

from __future__ import annotations

from pathlib import Path

import rich_click as click

from wingbeat.cli.cluster import check_packages, connector_addresses, pod_settings
from wingbeat.cli.errors import command
from wingbeat.text import read_text


@click.command()
@click.option("--image", required=True, help="Container image with Wingbeat and its `kubernetes` extra.")
@click.option("--storage", required=True, metavar="URI", help="Object store for task data, e.g. s3://bucket/prefix.")
@click.option("--endpoint", required=True, metavar="URL", help="URL of the control plane, as seen from task pods.")
@click.option("--namespace", default="flyte", show_default=True, help="Namespace of the TaskActions and their pods.")
@click.option(
    "--replicas", default=2, show_default=True, help="Controller replicas: one is the leader, the others stand by."
)
@click.option("--serve", is_flag=True, help="Deploy the whole back end (wingbeat serve) instead of the controller.")
@click.option(
    "--apps-url", default="", metavar="URL", help="Enable apps, each on a subdomain of this base URL. Requires Knative."
)
@click.option("--connectors", default="", metavar="URL,...", help="Connector server URLs, as seen from the cluster.")
@click.option(
    "--pods",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="YAML file with pod settings, as in `wingbeat controller`.",
)
@click.option(
    "--folder",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the manifests to this folder, for `kubectl apply -k`.",
)
def manifests(
    image: str,
    storage: str,
    endpoint: str,
    namespace: str,
    replicas: int,
    serve: bool,
    apps_url: str,
    connectors: str,
    pods: Path | None,
    folder: Path | None,
) -> None:
    """Print the Kubernetes manifests of the controller, or of the whole back end, for `kubectl apply -f -`."""
    import yaml  # type: ignore[import-untyped]

    from wingbeat.apps.settings import Addresses
    from wingbeat.server.kubernetes import manifests as made

    if apps_url:
        if not serve:
            raise click.UsageError("--apps-url requires --serve")
        try:
            Addresses.below(apps_url)
        except ValueError as error:
            raise click.BadParameter(str(error), param_hint="--apps-url") from None
    common = {"image": image, "storage": storage, "endpoint": endpoint, "namespace": namespace}
    common["connectors"] = ",".join(connector_addresses(connectors))
    objects = made.back_end(**common, apps_url=apps_url) if serve else made.manifests(**common, replicas=replicas)
    if pods is not None:
        check_packages()
        settings = pod_settings(pods, command("wingbeat", "manifests", "--help"))
        objects = made.with_pod_settings(objects, read_text(pods), settings.default_env_from_secrets)
    if folder is None:
        click.echo(yaml.safe_dump_all(objects, sort_keys=False), nl=False)
        return
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for name, chosen in made.kustomization(objects).items():
            (folder / name).write_text(yaml.safe_dump_all(chosen, sort_keys=False))
    except OSError as error:
        raise click.BadParameter(f"{folder} cannot be written: {error.strerror}", param_hint="--folder") from None
