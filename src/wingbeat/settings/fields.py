"""The name, type, default and description of every setting, grouped by the part of the server that uses it."""

from __future__ import annotations

import importlib.util
import ipaddress
import os
import re
import shutil
import sys
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field, ValidationInfo, field_validator

from wingbeat.auth.groups import GroupRoles
from wingbeat.common.installation import extra_command
from wingbeat.sdk.text.programs import default_data_dir as default_data_dir
from wingbeat.settings import quantities
from wingbeat.settings.field_types import REGISTRY as REGISTRY
from wingbeat.settings.field_types import (
    Age,
    Domain,
    Hosts,
    Items,
    Label,
    Level,
    Links,
    Names,
    Pairs,
    Port,
    Project,
    Repository,
    Resolved,
    Retention,
    Seconds,
    Size,
    Url,
    check_report_hosts,
    checked,
)
from wingbeat.settings.limits import parse_kueue, parse_quotas, parse_rates, parse_run_limits
from wingbeat.settings.shares import parse_paths, parse_ports
from wingbeat.settings.slurm import SlurmFields

DEFAULT_PORT = 7878
DEFAULT_APPS_PORT = 30081
"""That of Flyte's own local installation."""


class CommonFields:
    host: str = Field("127.0.0.1", description="Address to listen on.")
    port: Port | None = Field(None, description=f"Port to listen on. `up` tries the previous one, then {DEFAULT_PORT}.")
    storage: str = Field("", description="Task data: s3://bucket/prefix or a folder. `up` defaults to its data folder.")
    queues: Annotated[Names, checked(quantities.parse_queues)] = Field(
        (),
        description="Named queues, each with a concurrency limit (0: unlimited) and an optional priority: "
        "NAME=LIMIT[:PRIORITY],... Higher priorities run first; actions without a queue have priority 0. "
        "NAME/*=LIMIT limits each KEY of the actions whose queue is NAME/KEY.",
    )
    queue_rates: Annotated[Names, checked(parse_rates)] = Field(
        (), description="Rate of starts per queue, or per key with NAME/*: NAME=STARTS/PERIOD,... as in api=60/min."
    )
    run_limits: Annotated[Names, checked(parse_run_limits)] = Field(
        (),
        description="Concurrent runs per queue, or per key with NAME/*: NAME=RUNS[:POLICY],... Further runs wait. "
        "POLICY is the default overlap policy of the queue's triggers: allow, skip, queue or replace.",
    )
    connectors: Annotated[Names, AfterValidator(quantities.parse_addresses)] = Field(
        (), description="Addresses of connector servers, e.g. http://127.0.0.1:8000. Start one with the SDK's `c0`."
    )
    connector_jobs: int = Field(1000, ge=0, description="Maximum concurrent connector jobs per task type.")
    plugin_for: Pairs = Field(
        (), description="Plugin to use for a task type that several plugins handle: TYPE=PLUGIN,..."
    )
    max_system_failures: int = Field(3, ge=0, description="Consecutive system failures tolerated per action.")
    gc_ttl: Seconds = Field(
        3600.0, description="Time until finished TaskActions are garbage-collected. Run history is kept."
    )
    gc_interval: Seconds = Field(60.0, description="Interval between garbage collections. 0: disabled.")
    gc_page: int = Field(200, ge=1, description="TaskActions deleted per garbage-collection batch.")
    log_level: Level = Field("info", description="Server log level.")
    log_format: Literal["auto", "text", "json"] = Field(
        "auto", description="Server log format. auto: text on a terminal, else JSON."
    )
    log_links: Annotated[Links, checked(quantities.parse_links)] = Field(
        (),
        description="Log links shown for every task attempt: NAME=URL,..., e.g. `Loki=https://loki.example/{{ "
        ".runName }}`. The monitoring guide lists the variables.",
    )
    traces: str = Field(
        "",
        description="OTLP/HTTP endpoint for OpenTelemetry traces, e.g. http://127.0.0.1:4318. Requires the `tracing` "
        "extra.",
    )

    @field_validator("traces")
    @classmethod
    def _collector(cls, url: str) -> str:
        if url and not re.fullmatch(r"https?://[^\s?#]+", url):
            raise ValueError("expected the URL of a collector, such as http://127.0.0.1:4318")
        try:
            if url and not importlib.util.find_spec("opentelemetry.exporter.otlp.proto.http"):
                raise ModuleNotFoundError
        except ModuleNotFoundError:
            raise ValueError(f"the tracing dependencies are not installed: {extra_command('tracing')}") from None
        return url


class ControlPlaneFields:
    data_dir: Resolved = Field(default_factory=default_data_dir, description="Folder for all server state.")
    database: str = Field(
        "", description="A PostgreSQL URL, or the path of an SQLite file. Default: in the data folder."
    )
    take_over: str = Field(
        "",
        description="Take the database and storage from the installation that owns them, which then stops. The value "
        "is in the error that names the owner, and works once.",
    )
    allow_remote: bool = Field(False, description="Accept remote clients without --auth. Any client can then run code.")
    auth: bool = Field(False, description="Require authentication, enable TLS and accept remote clients.")
    tls: str = Field(
        "",
        description="With --auth: a PEM certificate file, `proxy` behind a proxy that terminates TLS, or `local` for "
        "the server's own CA. Default: local.",
    )
    tls_key: str = Field("", description="Private key file for --tls, if it is not in the certificate file.")
    proxy_hops: int = Field(
        1,
        ge=1,
        le=16,
        description="With --tls proxy: the number of entries that your proxies append to `X-Forwarded-For`. 2 behind "
        "Google's load balancer.",
    )
    session_ttl: Seconds = Field(43200.0, ge=60, le=366 * 86400, description="Lifetime of a browser or SSO login.")
    oidc_issuer: Url = Field("", description="Issuer URL of an OpenID Connect provider, for single sign-on.")
    oidc_client_id: str = Field("", description="Wingbeat's client ID at the provider.")
    oidc_secret_file: Resolved | None = Field(None, description="File with that client's secret, if it has one.")
    oidc_roles: Annotated[Names, checked(GroupRoles)] = Field(
        (), description="Roles: GROUP=[PROJECT:]ROLE,... The group `sso:EMAIL` is one user."
    )
    oidc_scopes: Names = Field(("openid", "profile", "email"), description="Scopes to request.")
    oidc_client_scope: str = Field(
        "", description="Scope to request for client credentials, if the provider needs one."
    )
    oidc_client_audience: str = Field("", description="Audience to request for client credentials, as Auth0 needs.")
    oidc_device_client_id: str = Field("", description="A separate client for the device flow. Default: the same.")
    oidc_device_secret_file: Resolved | None = Field(None, description="File with that client's secret, if it has one.")
    oidc_auth_method: Literal["auto", "basic", "post"] = Field(
        "auto", description="Send client secrets in a Basic header, or in the body. auto: a header if it is supported."
    )
    oidc_user_claim: str = Field("email", description="Claim with the user's name.")
    oidc_groups_claim: str = Field("groups", description="Claim with the user's groups, or a dotted path to it.")
    data_port: Port = Field(0, description="Port for uploads and downloads by clients. 0: the previous or a free one.")
    data_endpoint: str = Field("", description="URL of the data port for clients. Default: on the endpoint's host.")
    allow_host: Hosts = Field((), description="Additional host names to accept in the Host header. Repeatable.")
    report_hosts: Annotated[Hosts, checked(check_report_hosts)] = Field(
        (), description="Hosts from which a task's report may load scripts and styles, e.g. cdn.plot.ly. Repeatable."
    )
    public_url: Url = Field(
        "",
        description="External URL of this server, also for links made by tasks and apps. Default: the listen address.",
    )
    project: Project = Field("default", description="Default project. The server creates it at start-up.")
    domains: Names = Field(("development", "staging", "production"), description="Domains of every project.")
    catch_up: int = Field(
        1, ge=0, description="Missed runs per schedule to catch up on after downtime. The most recent ones are started."
    )
    trigger_state: Literal["keep", "overwrite"] = Field(
        "keep",
        description="What a deployment does to a trigger that was activated or deactivated by hand. keep: nothing, "
        "unless it changes `auto_activate`. overwrite: it restores `auto_activate`, as Flyte does.",
    )
    deliveries: Annotated[Links, checked(quantities.parse_deliveries)] = Field(
        (),
        description="Named notification targets: NAME=URL,... A URL is a Slack-compatible webhook, a Teams Workflows "
        "webhook or `mailto:ADDRESS`.",
    )
    mail_server: Annotated[str, AfterValidator(quantities.parse_mail_server)] = Field(
        "",
        description="SMTP server for run notifications, e.g. smtp://USER:PASSWORD@mail.example.com:587. Default: none.",
    )
    mail_from: str = Field(
        "", description="Sender address of notification emails. Default: wingbeat at this machine's host name."
    )
    keep_runs: Retention | None = Field(
        None, description="Retention period of finished runs, with their data and logs, e.g. 30d. Default: forever."
    )
    keep_data: Retention | None = Field(
        None,
        description="Retention period of the inputs, outputs and raw data of finished runs. Default: as long as the "
        "run.",
    )
    keep_logs: Retention | None = Field(
        None, description="Retention period of the logs of finished runs. Default: as long as the run."
    )
    keep_uploads: Retention | None = Field(
        None, description="Retention period of unused uploads (code bundles and files). Default: forever."
    )
    keep_audit: Age | None = Field(None, description="Retention period of the audit log. 0: forever. Default: forever.")

    @field_validator("domains")
    @classmethod
    def _at_least_one(cls, domains: tuple[str, ...]) -> tuple[str, ...]:
        if not domains:
            raise ValueError("at least one domain is needed")
        return domains


class MachineFields:
    python: Path = Field(
        default_factory=lambda: Path(sys.executable),
        description="Python interpreter for tasks. It must have `flyte` installed.",
    )
    cpus: float | None = Field(None, gt=0, description="CPUs that running tasks may use. Default: all.")
    memory: Size | None = Field(None, description="Memory that running tasks may use, e.g. 8GiB. Default: all of it.")
    gpus: int | None = Field(None, ge=0, description="GPUs that running tasks may use. Default: all.")
    quotas: Annotated[Items, checked(parse_quotas)] = Field(
        (),
        description="What one project's tasks and apps may use: `PROJECT=cpus:4 memory:8GiB gpus:1`, with any of the "
        "three. The project `*` sets the default. Repeatable.",
    )
    startups: int | None = Field(None, ge=1, description="Maximum number of task processes starting at once.")
    mode: Literal["zygote", "spawn"] = Field(
        "zygote", description="Fork tasks from a warm process, or spawn a new interpreter for each."
    )
    isolation: Literal["sandbox", "host"] = Field(
        "host",
        description="sandbox: each task and app has its own files, processes and ports. host: they use this machine's. "
        "--auth makes sandbox the default, except on Slurm.",
    )
    share: Annotated[Items, checked(parse_paths)] = Field(
        (),
        description="Host path that sandboxes see, read-only unless it ends in `:rw`: [PROJECT=]PATH[:rw]. Repeatable.",
    )
    share_port: Annotated[Items, checked(parse_ports)] = Field(
        (),
        description="Port of the host, or of a link-local address, that sandboxes and their webhooks reach: "
        "[PROJECT=][ADDRESS:]PORT. Repeatable.",
    )
    share_bucket_keys: bool = Field(
        False,
        description="Give sandboxes the server's keys for the bucket, and so the data of all projects. Otherwise they "
        "reach their project's data through the server.",
    )
    open_framework_ports: bool = Field(
        False,
        description="Let other users connect to the ports of Dask, Ray, Spark and PyTorch tasks. Through those of "
        "PyTorch, and of Ray without a token, they can run code as you.",
    )
    client_data: Literal["auto", "server", "paths"] = Field(
        "auto",
        description="How clients read a storage folder: through the server, or by path. auto: through the server for "
        "other users and machines.",
    )
    memory_limits: Literal["auto", "cgroup", "watchdog", "off"] = Field(
        "auto",
        description="How a task's memory limit is enforced. auto: with cgroups where available.",
    )
    systemd_scope: bool = Field(
        True,
        description="Move from a terminal's systemd unit to a scope of the server's own, in which one task's memory "
        "kill stops nothing else.",
    )
    containers: Literal["auto", "podman", "docker", "apptainer", "sandbox", "host"] = Field(
        "auto",
        description="Runtime for container tasks. auto: apptainer with `images: apptainer`, else the first of podman, "
        "docker and sandbox that works; sandbox: use the host's programs in place of a prebuilt image; "
        "host: run the command directly, without isolation.",
    )
    preload: Names = Field(
        (), description="Modules to import in every fork server. They must not start threads. See also `auto_preload`."
    )
    auto_preload: bool = Field(
        True,
        description="Learn which libraries tasks and apps import, and fork later attempts from a process that has "
        "them loaded.",
    )
    preload_libraries: Literal["all", "tested"] = Field(
        "tested",
        description="Which libraries `auto_preload` covers: `all` that pass a test import, or only those `tested` "
        "with Wingbeat.",
    )
    pass_env: Names = Field(
        (),
        description="Extra environment variables of the server to pass to tasks, apps and image builds. `NAME` or a "
        "pattern such as `HF_*`.",
    )
    images: Literal["environments", "podman", "docker", "apptainer"] = Field(
        "environments",
        description="How images are built: as virtual environments on this machine, or as podman or docker images, "
        "with tasks running in containers. apptainer: as virtual environments, but prebuilt images run in Apptainer.",
    )
    unknown_images: Literal["own", "refuse"] = Field(
        "refuse",
        description="What to do with a task or app whose prebuilt image cannot run here: refuse it, or run it in the "
        "server's own Python.",
    )
    provided_packages: Names = Field(
        (),
        description="Debian packages that `with_apt_packages` accepts although dpkg does not list them, because their "
        "programs come from elsewhere, such as conda or a module system. `NAME` or a pattern such as `lib*`.",
    )
    image_build_timeout: Seconds = Field(1800.0, gt=0, description="Timeout for an image build.")
    image_max_size: Size = Field(20 << 30, description="Maximum size of an environment built from an image.")
    image_ttl: Retention = Field(
        30 * 86400.0,
        validate_default=False,
        description="Remove environments unused for this long. They are rebuilt on demand.",
    )
    image_disk: Size = Field(
        100 << 30, description="Maximum total size of all environments. Above it, the least recently used are removed."
    )
    cache_disk: Size | None = Field(
        None,
        description="Maximum size of each project's download caches in sandboxes; 0 for no limit. Default: no limit.",
    )
    zygote_idle: Seconds = Field(600.0, description="Idle timeout of an environment's warm process.")
    log_limit: Size = Field(64 << 20, description="Maximum log size kept per attempt.")
    allow_other_users: bool = Field(False, description="Accept other users of this machine. They can run code as you.")
    apps_host: str = Field(
        "", description="Listen address for apps, e.g. 0.0.0.0 for remote access. Default: the server's."
    )
    apps_port: int | None = Field(
        None,
        ge=1,
        le=65535,
        description=f"Listen port for apps. Default: the previous port, else {DEFAULT_APPS_PORT} or any free port.",
    )
    apps_domain: Domain = Field(
        "localhost", description="Base domain for apps; each app gets a subdomain. Empty: path-based routing only."
    )
    apps_own_domains: Names = Field(
        ("any",),
        description="Domains that apps may use as `custom_domain`, including subdomains. Empty: none.",
    )
    apps_open_ports: bool = Field(
        False,
        description="Run private apps, and those that require authentication, also where other users of the machine or "
        "node cannot be kept from their ports.",
    )
    apps_path_logins: bool = Field(
        False,
        description="Let browsers log in to apps by path. A page of any app can then use all others as its visitor.",
    )
    apps_certificate: str = Field(
        "",
        description="TLS certificate (PEM file) for apps. `local`: issue one from a local certificate authority.",
    )
    apps_certificate_key: str = Field(
        "", description="Private key of the TLS certificate, if it is in a separate file."
    )
    apps_trusted_proxies: Names = Field(
        (),
        description="IP addresses or CIDR ranges of reverse proxies in front of apps. Only their `X-Forwarded-*`, "
        "`Forwarded` and `X-Real-IP` headers reach apps.",
    )
    apps_workers: int | None = Field(
        None, ge=1, le=1024, description="Worker threads of Envoy, the proxy for apps. Default: one per usable CPU."
    )
    apps_namespace: Label = Field("flyte", description="Namespace in the internal host names of apps.")
    kill_grace: Seconds = Field(5.0, description="Grace period between SIGTERM and SIGKILL when a task is terminated.")
    drain: Seconds = Field(60.0, description="How long the first Ctrl-C waits for running actions.")

    @field_validator("python")
    @classmethod
    def _interpreter(cls, path: Path) -> Path:
        if path.name == str(path) and (found := shutil.which(path.name)):
            return Path(found)
        path = path.expanduser().absolute()
        # Not resolved: a virtual environment's Python is a link, and has to stay one.
        return path / "bin" / "python" if os.path.isdir(path) else path  # noqa: PTH112 (raises nothing)

    @field_validator("memory", "image_max_size", "image_disk", "log_limit", "cache_disk")
    @classmethod
    def _unit_not_forgotten(cls, size: int | None, info: ValidationInfo) -> int | None:
        least = 1000 if info.field_name == "log_limit" else 10**6
        return None if size is None else quantities.check_size_has_unit(size, least)

    @field_validator("apps_trusted_proxies")
    @classmethod
    def _networks(cls, networks: tuple[str, ...]) -> tuple[str, ...]:
        for network in networks:
            try:
                ipaddress.ip_network(network)
            except ValueError as error:
                raise ValueError(f"{error}; use IP addresses or ranges such as 127.0.0.1,10.0.0.0/8") from None
        return networks


class KubernetesFields:
    endpoint: str = Field("", description="URL of the control plane, as seen from task pods.")
    namespace: Label = Field("flyte", description="Namespace of the TaskActions and their pods.")
    kubeconfig: str = Field("", description="Kubeconfig file. Default: the pod's service account, else as kubectl.")
    context: str = Field("", description="Kubeconfig context to use.")
    pods: Path | None = Field(None, description="YAML file with pod settings.")
    webhook_port: Port = Field(0, description="Port of the webhook that injects secrets into pods. 0: disabled.")
    archive_logs: bool = Field(True, description="Save each pod's log in the storage.")
    lease: bool = Field(True, description="Use leader election, so that extra replicas stand by.")
    ignore_spec_fields: Names = Field((), description="Unknown fields of a TaskAction's spec that do not fail a task.")
    pending_pods: int = Field(
        100, ge=0, description="Unscheduled pods per task; its further actions wait without a pod. 0: unlimited."
    )


class ServeFields:
    database_actions: bool = Field(False, description="Store TaskActions in the database, not as custom resources.")
    database_file: Path | None = Field(
        None, description="File with the PostgreSQL URL, read for each new connection. It overrides --database."
    )
    require_postgresql: bool = Field(False, description="Refuse to start on SQLite, as replicas without a disk must.")
    metrics_port: Port = Field(0, description="Extra port for metrics, without authentication. 0: disabled.")
    shutdown_delay: Seconds = Field(
        0.0, description="Time to keep serving requests after SIGTERM. The leader lease is released at once."
    )
    apps_url: str = Field("", description="Base URL for apps; each app gets a subdomain. Default: as Knative assigns.")
    apps_memory_limits: Literal["on", "off"] = Field(
        "on", description="Whether an app's memory request is also its limit, unless it sets one."
    )
    apps_forwarding_headers: Literal["strip", "last", "keep"] = Field(
        "strip",
        description="What the app gateway does with `X-Forwarded-For`, `X-Real-IP` and similar headers. last: apps get "
        "only the last entry of `X-Forwarded-For`.",
    )
    apps_gateway_port: Port = Field(
        0, description="Port of the app gateway, behind the Service `wingbeat-apps`. 0: Knative publishes apps itself."
    )
    apps_guard_image: str = Field(
        "", description="With the gateway: Wingbeat's own image, for the proxy in the pods of protected apps."
    )
    apps_tls_secret: str = Field("", description="TLS Secret with which Kourier serves the gateway's host names.")
    apps_drain_timeout: Seconds = Field(
        10.0, description="Time that a stopping server gives the gateway's requests and streams to finish."
    )
    apps_upstream: str = Field(
        "", description="HOST:PORT of Kourier's internal listener. Default: each app's cluster-local name."
    )
    kueue: Annotated[Names, checked(parse_kueue)] = Field(
        (), description="Queues whose tasks Kueue admits: QUEUE=LOCAL_QUEUE[:WORKLOAD_PRIORITY_CLASS],..."
    )
    apps_auth: Literal["on", "off"] = Field(
        "on", description="Whether `requires_auth` is enforced, which needs the app gateway. off: all apps are open."
    )
    registry: Repository = Field(
        "", description="Build images, and push them below HOST/PATH (http://... without TLS)."
    )
    registry_secret: str = Field("", description="A docker-registry Secret, with which builds push and tasks pull.")
    build_namespace: str = Field("", description="Where images are built. Default: the namespace, with `-builds`.")
    projects: Path | None = Field(None, description="YAML file that gives each project a namespace of its own.")
    storage_secret: str = Field(
        "",
        description="With --projects: the Secret in `default-env-from-secrets` that has the bucket's variables. A "
        "project whose namespace lacks it uses the bucket through the server.",
    )
    task_data_endpoint: str = Field(
        "", description="URL of the data port for pods of projects. Default: that port on the endpoint's host."
    )


class ControllerFields:
    flyte_config: Path | None = Field(None, description="Flyte's configuration file or folder, used for defaults.")
    events: str = Field("", description="URL of Flyte's events service. Default: the endpoint.")
    cache: str = Field("", description="URL of Flyte's cache service. Default: the endpoint.")
    cluster: str = Field("", description="Name of this cluster in the control plane.")


def _names(*groups: type) -> tuple[str, ...]:
    return tuple(name for group in groups for name in group.__annotations__)


NAMES = {
    "up": _names(CommonFields, ControlPlaneFields, MachineFields, SlurmFields),
    "serve": (
        *_names(CommonFields, ControlPlaneFields, KubernetesFields, ServeFields),
        "apps_own_domains",
        "image_build_timeout",
    ),
    "controller": _names(CommonFields, KubernetesFields, ControllerFields),
}
"""The settings that each command uses."""
DEFAULTS: dict[str, dict[str, Any]] = {
    "serve": {"port": 8090, "data_port": 8091},
    "controller": {"host": "0.0.0.0", "port": 8081, "pending_pods": 0},
}
REQUIRED = {"serve": ("storage", "endpoint", "data_dir"), "controller": ("storage", "endpoint")}


class AllFields(
    ControllerFields, ServeFields, KubernetesFields, SlurmFields, MachineFields, ControlPlaneFields, CommonFields
):
    """The groups are plain classes, so that pydantic builds only one schema at start-up."""
