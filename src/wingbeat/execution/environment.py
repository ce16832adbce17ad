"""Environment variables of the contract between a back end and the SDK's runtime (`a0` for tasks, `fserve` for apps).

What each one means: the SDK's `flyte._bin.runtime` and `flyte._initialize.init_in_cluster` read them.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from wingbeat.execution.credentials import Workload
from wingbeat.execution.discovery import PATTERN_VARIABLE, alias_prefix, gateway_prefix, host_pattern, path_pattern
from wingbeat.resources import ActionId
from wingbeat.sdk.runtime.links import LINKS_VARIABLE

LOOPBACK = "127.0.0.1,localhost,::1"

ADDRESS_VARIABLES = frozenset(["_U_EP_OVERRIDE", PATTERN_VARIABLE, LINKS_VARIABLE])
"""Where this server and the apps are found: they change with a port, and mean the same."""


class Contract(msgspec.Struct, frozen=True):
    """What is the same for all tasks and apps of one server."""

    endpoint: str
    """The URL under which they reach this server."""
    apps_address: str = ""
    """The URL under which they reach apps, private ones too; empty where there are none."""
    apps_namespace: str = ""
    """On a cluster: the namespace whose names are those of apps."""
    max_enqueues_per_second: int = 100_000
    """The SDK limits itself to 100 enqueues a second unless told otherwise (`_F_MAX_QPS`)."""
    extra: dict[str, str] = {}
    """Further variables; they are written down with each launch, so no secrets."""
    signing_key: bytes = b""
    """On a cluster with authentication: signs the credentials of pods."""
    app_aliases: bool = False
    """On a cluster: apps are ours, not Flyte's, so they have the names of `alias_prefix`."""
    gateway_aliases: bool = False
    """With a namespace per project: they have those of `gateway_prefix` instead."""
    public_url: str = ""
    """The base of the links that they build; empty to use `endpoint`."""
    replay: bool = False
    """Every task gets the replay hooks. Otherwise only those that opt in to strict replay or suspension do."""
    replay_events: bool = False
    """`endpoint` is Wingbeat's control plane, which records the differences of a replay as events."""

    def alias_pattern(self, project: str, domain: str) -> str:
        """Empty if apps are found by the names of their Services."""
        prefix = alias_prefix(project, domain) if self.app_aliases else ""
        if self.gateway_aliases:
            prefix = gateway_prefix(project, domain, self.signing_key)
        return prefix and f"http://{prefix}{{app_fqdn}}.{self.apps_namespace}.svc.cluster.local"

    def discovery_pattern(self, project: str, domain: str) -> str:
        """Where the tasks and apps of a project and domain find its apps; empty if there are none."""
        if self.apps_address:
            return path_pattern(self.apps_address, project, domain)
        if pattern := self.alias_pattern(project, domain):
            return pattern
        return host_pattern(project, domain, namespace=self.apps_namespace) if self.apps_namespace else ""


def default_variables(contract: Contract) -> dict[str, str]:
    """Those that any other source overrides."""
    return {
        "PYTHONUNBUFFERED": "1",
        "FSSPEC_FILE": '{"auto_mkdir": true}',
        "FSSPEC_LOCAL": '{"auto_mkdir": true}',
        "_F_MAX_QPS": str(contract.max_enqueues_per_second),
        **contract.extra,
    }


def _environment(
    contract: Contract, workload: Workload, variables: Mapping[str, str], defaults: bool = True
) -> dict[str, str]:
    """`variables` with those of the contract, which win, and some defaults, which do not."""
    org, project, domain = workload.org, workload.project, workload.domain
    env = {**(default_variables(contract) if defaults else {}), **variables}
    # In a pod this would replace the value from the image or from `envFrom`.
    if defaults and not contract.apps_namespace:
        for name in ("NO_PROXY", "no_proxy"):
            env[name] = ",".join(filter(None, (env.get(name, ""), LOOPBACK)))
    env.update(
        {
            "_U_EP_OVERRIDE": workload.endpoint(contract.endpoint, contract.signing_key),
            "_U_INSECURE": "false" if contract.signing_key and contract.endpoint.startswith("https:") else "true",
            "_U_ORG_NAME": org,
            "_U_USE_ACTIONS": "1",
            "FLYTE_INTERNAL_EXECUTION_PROJECT": project,
            "FLYTE_INTERNAL_EXECUTION_DOMAIN": domain,
        }
    )
    if contract.public_url:
        env[LINKS_VARIABLE] = contract.public_url
    if pattern := contract.discovery_pattern(project, domain):
        env[PATTERN_VARIABLE] = pattern
    return env


def app_environment(
    contract: Contract,
    *,
    org: str,
    project: str,
    domain: str,
    variables: Mapping[str, str],
    name: str = "",
    credential: str = "",
) -> dict[str, str]:
    """The variables of a replica of an app. Reserved ones win over `variables`, the app's own."""
    return _environment(contract, Workload("app", org, project, domain, name, credential), variables)


def task_environment(
    contract: Contract,
    id: ActionId,
    *,
    run_output_base: str,
    attempt: int,
    run_variables: Mapping[str, str],
    task_variables: Mapping[str, str],
    defaults: bool = True,
) -> dict[str, str]:
    """The variables of one attempt. Reserved ones win over those of the run, which win over the task's own."""
    env = _environment(
        contract, Workload("run", id.org, id.project, id.domain, id.run), {**task_variables, **run_variables}, defaults
    )
    env.update(
        {
            "_U_RUN_BASE": run_output_base,
            "FLYTE_INTERNAL_EXECUTION_ID": id.run,
            "FLYTE_ATTEMPT_NUMBER": str(attempt - 1),
            "RUN_NAME": id.run,
            "ACTION_NAME": id.action,
        }
    )
    return env
