"""The chart's objects for the smallest installations: without authentication, network policy or disruption budget."""

from typing import Any

from wingbeat.server.kubernetes.chart import network
from wingbeat.server.kubernetes.chart.template import resolve
from wingbeat.server.kubernetes.chart.values import Json, NetworkPolicy, Values
from wingbeat.server.kubernetes.manifests import installation


def back_end(*, namespace: str, **values: Any) -> list[Json]:
    """For `wingbeat serve`."""
    minimal = Values(auth=False, network_policy=NetworkPolicy(enabled=False), disruption_budget=False, **values)
    return installation(minimal, namespace)


def beside_flyte(*, namespace: str, **values: Any) -> list[Json]:
    """For `wingbeat controller`."""
    return back_end(namespace=namespace, mode="controller", replicas=2, **values)


def webhook(name: str, namespace: str) -> list[Json]:
    """Only the objects of the secrets webhook, for the Deployment `name`."""
    scope = {
        "Values": {"mode": "controller", "auth": False, "projects": {"enabled": False}},
        "Release": {"Namespace": namespace},
        "$name": name,
    }
    return list(resolve(network.webhook(), scope))
