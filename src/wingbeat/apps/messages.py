"""From records to the messages that clients read."""

from __future__ import annotations

from typing import Any

from flyteidl2.app.app_definition_pb2 import App, Identifier, Ingress, Spec, Status
from flyteidl2.app.app_definition_pb2 import Condition as ConditionMessage
from flyteidl2.app.replica_definition_pb2 import ReplicaIdentifier

from wingbeat.apps import specs
from wingbeat.apps.backend import AppId, Observation, ReplicaState
from wingbeat.apps.conditions import Condition
from wingbeat.apps.names import path_of
from wingbeat.apps.records import AppRecord
from wingbeat.apps.settings import AppSettings
from wingbeat.control.rpc import wire


def identifier(app: AppId) -> Any:
    return Identifier(org=app.org, project=app.project, domain=app.domain, name=app.name)


def app(record: AppRecord, seen: Observation, settings: AppSettings) -> Any:
    """The whole App. What it says can be sent back as it is."""
    meta = specs.parse_meta(record.meta)
    meta.id.CopyFrom(identifier(record.id))
    meta.revision = record.revision
    spec = specs.parse(record.spec)
    spec.desired_state = Spec.DESIRED_STATE_ACTIVE if record.running else Spec.DESIRED_STATE_STOPPED
    # The SDK asserts that there is one.
    spec.ingress.SetInParent()
    if not spec.HasField("creator"):
        spec.creator.CopyFrom(wire.identity(record.created_by))
    conditions = [_condition(condition) for condition in record.conditions]
    return App(
        metadata=meta,
        spec=spec,
        status=Status(
            current_replicas=sum(replica.state is ReplicaState.ACTIVE for replica in seen.replicas),
            ingress=ingress(record, spec, settings, seen),
            created_at=wire.timestamp(record.created_at),
            last_updated_at=wire.timestamp(record.updated_at),
            last_started_at=wire.timestamp(record.started_at),
            conditions=conditions,
        ),
    )


def ingress(record: AppRecord, spec: Any, settings: AppSettings, seen: Observation) -> Any:
    """Where the app is reached, stopped or not. A private one has no public URL."""
    if spec.ingress.private:
        return Ingress(vpc_url=internal_url(record, settings))
    addresses = settings.addresses
    result = Ingress(public_url=addresses.public(record.id, record.label, spec.ingress.subdomain) or seen.url)
    domain = specs.custom_domain(spec.ingress)
    if domain and not specs.domain_refused(record.id, spec.ingress, settings):
        result.cname_url = addresses.of_host(domain)
    return result


def internal_url(record: AppRecord, settings: AppSettings) -> str:
    """Where apps and tasks reach it."""
    app, contract = record.id, settings.contract_of(record.id.project)
    if contract.gateway_aliases:
        return contract.alias_pattern(app.project, app.domain).format(app_fqdn=app.name.lower())
    if namespace := contract.apps_namespace:
        return f"http://{record.label}.{namespace}.svc.cluster.local"
    return f"{settings.contract.apps_address}{path_of(record.id)}"


def _condition(condition: Condition) -> Any:
    return ConditionMessage(
        last_transition_time=wire.timestamp(condition.at),
        deployment_status=condition.status,
        substate=condition.substate,
        message=condition.message,
        revision=condition.revision,
        deployment_id=condition.deployment_id,
        actor=wire.identity(condition.actor),
    )


def replica(app: AppId, name: str) -> Any:
    return ReplicaIdentifier(app_id=identifier(app), name=name)
