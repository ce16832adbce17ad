"""The values of an installation: their types, defaults and descriptions."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from wingbeat.settings.fields import REGISTRY

Json = dict[str, Any]
Strings = dict[str, str]
Name = Annotated[str, Meta(pattern=r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$", max_length=253)]
Url = Annotated[str, Meta(pattern=r"^(https?://[^ /]+[^ ]*)?$")]
Repository = Annotated[str, Meta(pattern=REGISTRY)]
Prefix = Annotated[str, Meta(pattern=r"^([a-z0-9][-a-z0-9]*)?$")]
Quantity = Annotated[str, Meta(pattern=r"^[0-9]+(\.[0-9]+)?([KMGTPE]i|[mkMGTPE]|[eE][0-9]+)?$")] | int | float
Quota = dict[str, Quantity]


def _doc(description: str) -> Meta:
    return Meta(description=description)


class _Section(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    pass


class Flyte(_Section, frozen=True):
    config_map: Annotated[Name, _doc("For example flyte-binary-config.")] = ""
    secret: Annotated[Name, _doc("The Secret with further files, if the bucket's access key is there.")] = ""


class Persistence(_Section, frozen=True):
    size: str = "10Gi"
    storage_class: Name = ""
    keep: Annotated[bool, _doc("Mount it with PostgreSQL too, for the one start that moves its keys to a Secret.")] = (
        False
    )


class Service(_Section, frozen=True):
    type: Literal["ClusterIP", "NodePort", "LoadBalancer"] = "ClusterIP"
    annotations: Strings = {}


class Ingress(_Section, frozen=True):
    enabled: bool = False
    host: Name = ""
    class_name: Name = ""
    annotations: Annotated[
        Strings, _doc("Uploads and streams need no size limit and no buffering. Preset for ingress-nginx.")
    ] = {}


class NetworkPolicy(_Section, frozen=True):
    enabled: bool = True
    clients: Annotated[
        list[Json],
        _doc("Peers that may reach the API, besides this namespace. Empty: all if it is exposed, else none."),
    ] = []
    monitoring: Annotated[
        list[Json], _doc("Peers that may read metrics. Empty: all but projects and their builds.")
    ] = []


class ServiceAccount(_Section, frozen=True):
    annotations: Annotated[Strings, _doc("For workload identity, such as eks.amazonaws.com/role-arn.")] = {}


class TaskServiceAccount(ServiceAccount, frozen=True):
    name: Annotated[Name, _doc("Default: wingbeat-tasks with annotations, else the namespace's default account.")] = ""
    create: Annotated[bool, _doc("False if the account exists already.")] = True


class Monitoring(_Section, frozen=True):
    enabled: Annotated[bool, _doc("Create a PodMonitor and alert rules for the Prometheus Operator.")] = False
    labels: Annotated[Strings, _doc("The labels by which your Prometheus selects them.")] = {}


class Builds(_Section, frozen=True):
    image: Annotated[str, _doc("Required with `registry`. Build it from deploy/builder.Containerfile.")] = ""
    existing_namespace: Annotated[Name, _doc("Default: create the release's namespace with `-builds`.")] = ""
    service_account: ServiceAccount = ServiceAccount()
    resources: Json = msgspec.field(
        default_factory=lambda: {"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "4Gi"}}
    )
    env: Annotated[list[Json], _doc("Such as UV_DEFAULT_INDEX, HTTPS_PROXY and SSL_CERT_FILE.")] = []
    volumes: list[Json] = []
    volume_mounts: list[Json] = []
    node_selector: Strings = {}
    tolerations: list[Json] = []
    runtime_class_name: Name = ""
    security_context: Annotated[Json, _doc("Merged into the build container's, such as further capabilities.")] = {}
    pod_labels: Annotated[Strings, _doc("Such as the label for AKS workload identity.")] = {}


class Project(_Section, frozen=True, omit_defaults=True):
    namespace: Name = ""
    quota: Quota = {}
    objects: list[Json] = []


class Projects(_Section, frozen=True):
    enabled: Annotated[
        bool | None, _doc("Default: as `auth`. False: one namespace, in which no runner can be limited to a project.")
    ] = None
    create: Annotated[bool, _doc("False: you create the namespaces, and Wingbeat has rights only inside them.")] = True
    prefix: Annotated[Prefix, _doc("Of their names. Default: the release's namespace, with `-project-`.")] = ""
    labels: Strings = {}
    pod_security: Annotated[
        Literal["", "restricted", "baseline", "privileged"],
        _doc("Default: restricted with `restrictedTasks`, else baseline."),
    ] = ""
    quota: Annotated[Quota, _doc("The `hard` of each ResourceQuota, such as {requests.cpu: 64}.")] = {}
    account_annotations: Annotated[
        Strings, _doc("Of the service account. ${project} and ${namespace} are filled in.")
    ] = {}
    shared_secrets: Annotated[list[Name], _doc("Secrets of the release's namespace that every project gets.")] = []
    ingress_from: Annotated[list[Name], _doc("Further namespaces that may connect to pods, such as KubeRay's.")] = []
    objects: Annotated[list[Json], _doc("Further objects in each namespace, such as a LocalQueue.")] = []
    overrides: Annotated[dict[str, Project], _doc("By project: `namespace`, `quota` and `objects`.")] = {}


class Values(_Section, frozen=True):
    mode: Annotated[
        Literal["serve", "controller"], _doc("serve: a complete back end. controller: replaces Flyte's executor.")
    ] = "serve"
    image: Annotated[str, _doc("Required. Build it from deploy/Containerfile.")] = ""
    image_pull_secrets: list[Strings] = []
    storage: Annotated[str, _doc("For example s3://bucket/prefix. Required without flyte.configMap.")] = ""
    storage_secret: Annotated[
        Name, _doc("A Secret with the bucket's variables. Tasks get the one in their own namespace.")
    ] = ""
    endpoint: Annotated[
        str, _doc("The internal URL, which task pods call. Default: our Service, or as in flyte.configMap.")
    ] = ""
    replicas: Annotated[Annotated[int, Meta(ge=0)] | None, _doc("Default: 2, or 1 with SQLite.")] = None
    connectors: Annotated[list[Url], _doc("URLs of connector servers.")] = []
    settings: Annotated[Json, _doc("Server settings that have no value here, such as `keep_runs: 90d`.")] = {}
    pods: Annotated[Json | str | None, _doc("Task pod settings: a mapping, or --set-file pods=FILE.")] = None
    restricted_tasks: Annotated[
        bool, _doc("Run tasks and apps under Pod Security `restricted`, as Wingbeat always does.")
    ] = False
    flyte: Annotated[Flyte, _doc("controller: Flyte's configuration, which supplies defaults.")] = Flyte()
    crd: Annotated[bool, _doc("Install the TaskAction CRD. Never enable this in a cluster with Flyte.")] = False
    database_actions: Annotated[
        bool, _doc("serve: store TaskActions in the database. False needs the CRD, and no Flyte.")
    ] = True
    database_secret: Annotated[Name, _doc("serve: a Secret with a PostgreSQL URL under `url`. Default: SQLite.")] = ""
    persistence: Annotated[Persistence, _doc("serve: the volume for SQLite. It survives `helm uninstall`.")] = (
        Persistence()
    )
    auth: Annotated[bool, _doc("serve: require a login and TLS.")] = True
    public_url: Annotated[Url, _doc("serve: the external URL. Default: the Ingress, else https://127.0.0.1:8090.")] = ""
    data_url: Annotated[
        Url, _doc("serve: the external URL for uploads. Default: the Ingress, else port 8091 of that host.")
    ] = ""
    allow_hosts: Annotated[list[str], _doc("serve: further host names under which clients reach it.")] = []
    tls_secret: Annotated[
        Name, _doc("serve: a kubernetes.io/tls Secret, for the Ingress or else the server. Default: their own.")
    ] = ""
    apps_url: Annotated[Url, _doc("serve: enable apps below this URL. Requires Knative.")] = ""
    service: Service = Service()
    ingress: Ingress = Ingress()
    network_policy: NetworkPolicy = NetworkPolicy()
    disruption_budget: Annotated[bool, _doc("With several replicas, evict only one at a time.")] = True
    service_account: ServiceAccount = ServiceAccount()
    task_service_account: Annotated[TaskServiceAccount, _doc("With one namespace: the account of tasks and apps.")] = (
        TaskServiceAccount()
    )
    monitoring: Monitoring = Monitoring()
    resources: Annotated[Json, _doc("The remaining values go into Wingbeat's own pods.")] = msgspec.field(
        default_factory=lambda: {"requests": {"cpu": "200m", "memory": "256Mi"}, "limits": {"memory": "1Gi"}}
    )
    env: Annotated[list[Json], _doc("A variable that the chart also sets is replaced.")] = []
    env_from: list[Json] = []
    volumes: list[Json] = []
    volume_mounts: list[Json] = []
    pod_labels: Strings = {}
    pod_annotations: Strings = {}
    node_selector: Strings = {}
    tolerations: list[Json] = []
    affinity: Json = {}
    priority_class_name: Name = ""
    init_containers: list[Json] = []
    extra_containers: list[Json] = []
    # New values go last, because positional callers depend on the order.
    task_user: Annotated[
        int, Meta(ge=0), _doc("The user ID of restricted tasks and apps: 1000 in the SDK's images. 0: as Wingbeat.")
    ] = 0
    pod_security_context: Annotated[
        Json | None, _doc("Replaces user and group 65532, for Wingbeat and restricted tasks. OpenShift: {}.")
    ] = None
    webhook_port: Annotated[
        int, Meta(ge=1024, le=65535), _doc("Where the API server calls the secrets webhook. Private GKE: 10250.")
    ] = 9443
    apps_gateway: Annotated[
        bool | None, _doc("serve: route `appsUrl` through Wingbeat, which enforces requires_auth. Default: true.")
    ] = None
    apps_tls_secret: Annotated[Name, _doc("serve: a kubernetes.io/tls Secret for all host names of apps.")] = ""
    registry: Annotated[Repository, _doc("serve: build task images, and push them below HOST/PATH.")] = ""
    registry_secret: Annotated[Name, _doc("serve: a docker-registry Secret, to push and pull them.")] = ""
    builds: Annotated[Builds, _doc("serve: the pods that build them.")] = msgspec.field(default_factory=Builds)
    projects: Annotated[Projects, _doc("serve: a namespace per project.")] = msgspec.field(default_factory=Projects)
    apps_drain_seconds: Annotated[
        Annotated[int, Meta(ge=0)] | None,
        _doc("serve: how long a stopping replica finishes apps' requests. Default: 600, or 10 with SQLite."),
    ] = None
    create_priority_class: Annotated[
        bool, _doc("Let Wingbeat's pods preempt others on a full cluster. Ignored with `priorityClassName`.")
    ] = False
    upgrade_strategy: Annotated[
        Literal["surge", "replace", "auto"],
        _doc("surge: start a new replica first. replace: stop an old one first. auto: replace under a ResourceQuota."),
    ] = "surge"
