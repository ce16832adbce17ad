"""An app's further addresses: a DomainMapping for each custom domain, and a private Route for its discovery alias."""

from __future__ import annotations

from collections.abc import Iterable

from wingbeat.apps.backend import Revision
from wingbeat.apps.knative import objects
from wingbeat.apps.knative.ingress import GATEWAY_SERVICE, Gateway
from wingbeat.apps.knative.objects import GROUP, KOURIER, MANAGED, PRIVATE, SERVICES, VISIBILITY, Object
from wingbeat.apps.knative.template import Json
from wingbeat.execution.discovery import alias_prefix, gateway_prefix
from wingbeat.kubernetes import ApiError, Client, Resource
from wingbeat.kubernetes.client import MERGE

MAPPINGS = Resource(GROUP, "v1beta1", "domainmappings")
ROUTES = Resource(GROUP, "v1", "routes")
NAMES = Resource("", "v1", "services")
TARGET = "wingbeat.dev/service"
"""A label of these kinds: the name of the app's Service."""
_UNCLAIMED = "another namespace has claimed it, or autocreate-cluster-domain-claims is off in Knative's config-network"
NO_SESSIONS = "WINGBEAT_STICKY has no effect on Knative, so each request of a visitor may reach another revision"


def is_split(traffic: list[Json]) -> bool:
    """Whether a Service's `traffic` gives requests to more than one revision."""
    return len({each.get("revisionName") for each in traffic if each["percent"]}) > 1


def mappings(revision: Revision) -> list[Json]:
    spec = {"ref": {"apiVersion": SERVICES.api_version, "kind": "Service", "name": revision.label}}
    about = {"labels": {MANAGED: "true", TARGET: revision.label}}
    head = {"apiVersion": MAPPINGS.api_version, "kind": "DomainMapping"}
    return [{**head, "metadata": {"name": host, **about}, "spec": spec} for host in revision.hosts if revision.public]


def aliases(revision: Revision, traffic: list[Json], *, gateway: bool = False) -> list[Json]:
    """`traffic` is that of the Service."""
    prefix = alias_prefix(revision.app.project, revision.app.domain)
    if not prefix:
        return []
    targets = [
        {"percent": each["percent"]}
        | ({"revisionName": each["revisionName"]} if "revisionName" in each else {"configurationName": revision.label})
        for each in traffic or [{"percent": 100}]
    ]
    labels = {MANAGED: "true", TARGET: revision.label, VISIBILITY: PRIVATE}
    metadata = {"name": prefix + revision.app.name.lower(), "labels": labels, "annotations": KOURIER if gateway else {}}
    return [{"apiVersion": ROUTES.api_version, "kind": "Route", "metadata": metadata, "spec": {"traffic": targets}}]


def gateway_alias(revision: Revision, gateway: Gateway) -> Json:
    """The DNS name by which its project reaches an app through the gateway."""
    app = revision.app
    name = gateway_prefix(app.project, app.domain, gateway.alias_key) + app.name.lower()
    metadata = {"name": name, "labels": {MANAGED: "true", TARGET: revision.label}}
    spec = {"type": "ExternalName", "externalName": f"{GATEWAY_SERVICE}.{gateway.namespace}.svc.cluster.local"}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


async def reconcile(
    client: Client, namespace: str, kind: Resource, service: str, wanted: list[Json], *, label: str = TARGET
) -> None:
    """Make `wanted` the Service's only objects of this kind. Raises ApiError, also for a name that others use."""
    try:
        found = await client.request("GET", kind.path(namespace), query={"labelSelector": f"{label}={service}"})
    except ApiError as error:
        if wanted or error.status not in (403, 404):  # Apps that need neither kind work without the permission.
            raise
        return
    existing = {each["metadata"]["name"]: each["metadata"] for each in objects.parse(found)["items"]}
    for name in existing.keys() - {body["metadata"]["name"] for body in wanted}:
        try:
            await client.request("DELETE", kind.path(namespace, name))
        except ApiError as error:
            if error.status != 404:
                raise
    for body in wanted:
        old = existing.get(body["metadata"]["name"])
        if old is None or "deletionTimestamp" in old:  # The latter fails until Knative has finalized it.
            await client.request("POST", kind.path(namespace), body=body)
        else:
            await client.request("PATCH", kind.path(namespace, old["name"]), body=body, content_type=MERGE)


def unready(found: Iterable[Object], service: str) -> list[str]:
    """Why DomainMappings of the Service do not work yet."""
    return [
        f"the domain {each.metadata.name} is not ready: "
        + (_UNCLAIMED if ready.reason == "DomainAlreadyClaimed" else ready.message or "waiting for Knative")
        for each in found
        if each.metadata.labels[TARGET] == service and (ready := each.status.condition("Ready")).status != "True"
    ]
