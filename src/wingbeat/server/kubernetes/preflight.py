"""Checks of a Flyte installation before `wingbeat controller` takes over. Only reads and dry runs."""

from __future__ import annotations

import contextlib
import json
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from typing import Any

from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.engine import EngineState, parse_template, utc_now
from wingbeat.execution import Contract
from wingbeat.kubernetes import FLYTE_LEASE, ApiError, Client, Resource, Unreachable
from wingbeat.kubernetes.client import STRICT
from wingbeat.kubernetes.election import LEASES, is_pinned
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.inplace import EchoPlugin, SleepPlugin
from wingbeat.plugins.operators import KINDS
from wingbeat.plugins.pod import build_pod
from wingbeat.plugins.pod.build import LABEL_GENERATION, LABEL_MANAGED
from wingbeat.plugins.pod.launches import POD_TEMPLATES
from wingbeat.plugins.pod.plugin import TASK_TYPES
from wingbeat.plugins.pod.watch import PODS
from wingbeat.resources import TaskAction, TaskActionSpec
from wingbeat.resources.crd import VERSION, definition
from wingbeat.resources.unknown_fields import REMEDY, described, unknown_in_schema
from wingbeat.server.kubernetes.cluster import bucket_of
from wingbeat.server.kubernetes.coexistence import UNFINISHED, find, find_all
from wingbeat.server.wiring import context_builder
from wingbeat.settings import flyte
from wingbeat.settings.model import Settings
from wingbeat.stores.kubernetes import TASKACTIONS
from wingbeat.stores.kubernetes.objects import decode

Result = tuple[str, str, str]
"""OK, WARN or FAIL; what was found; what to do."""
CONFIG_MAPS = Resource("", "v1", "configmaps")
WEBHOOKS = Resource("admissionregistration.k8s.io", "v1", "mutatingwebhookconfigurations")
DEFINITIONS = Resource("apiextensions.k8s.io", "v1", "customresourcedefinitions")
COMPARED_TASKS = 20
_POD_FIELDS = (
    "serviceAccountName",
    "nodeSelector",
    "tolerations",
    "affinity",
    "securityContext",
    "schedulerName",
    "priorityClassName",
    "hostNetwork",
    "dnsConfig",
    "imagePullSecrets",
)
_CONTAINER_FIELDS = ("image", "resources", "envFrom", "securityContext")
_NO_CRD: Result = ("FAIL", "the TaskAction CRD is not installed", "check --context, or use `wingbeat serve` instead")


class Preflight:
    def __init__(self, client: Client, settings: Settings) -> None:
        self._client, self._settings, self._namespace = client, settings, settings.namespace
        self._imported = flyte.Imported()

    async def run(self) -> list[tuple[str, Result]]:
        """The results, each with the name of its check. Raises Unreachable and ApiError if none can run."""
        version = json.loads(await self._client.request("GET", "/version"))
        old = int(version["minor"].rstrip("+")) < 29
        results = [("kubernetes", ("WARN" if old else "OK", version["gitVersion"], "container tasks need 1.29" * old))]
        with contextlib.suppress(ApiError):  # Reading namespaces may be forbidden.
            if await find(self._client, f"/api/v1/namespaces/{self._namespace}") is None:
                missing = f"namespace {self._namespace} does not exist"
                return [*results, ("namespace", ("FAIL", missing, "pass Flyte's with --namespace"))]
        for check in (self.crd, self.config, self.lease, self.actions, self.pods, self.webhook):
            try:
                async for result in check():
                    results.append((check.__name__, result))
            except (ApiError, Unreachable, ValueError) as error:
                results.append((check.__name__, ("FAIL", str(error), "")))
            if results[-1][1] == _NO_CRD:  # There is no Flyte, so the other checks would only mislead.
                break
        return results

    async def crd(self) -> AsyncIterator[Result]:
        ours = definition()
        theirs = await find(self._client, DEFINITIONS.path(name=ours["metadata"]["name"]))
        if theirs is None:
            yield _NO_CRD
            return
        if missing := sorted(_status_fields(ours) - _status_fields(theirs)):
            yield "FAIL", f"the TaskAction CRD lacks the status fields {', '.join(missing)}", "upgrade Flyte"
        else:
            yield "OK", "the TaskAction CRD has all status fields that Wingbeat writes", ""
        if unknown := unknown_in_schema(_schema(theirs)):
            yield "WARN", f"the TaskAction CRD has {described(unknown)}", REMEDY

    async def config(self) -> AsyncIterator[Result]:
        if path := self._settings.flyte_config:
            source, documents = str(path), flyte.read(path)
        else:
            maps = await find_all(self._client, CONFIG_MAPS.path(self._namespace))
            maps = [each for each in maps if "001-plugins.yaml" in (each.get("data") or {})]
            source = " and ".join(f"ConfigMap {each['metadata']['name']}" for each in maps)
            documents = [document for each in maps for document in flyte.unpack({**each, "kind": "ConfigMap"})]
        self._imported = imported = flyte.convert(documents, source, self._settings.pods)
        if not source:
            yield "WARN", f"no Flyte configuration found in namespace {self._namespace}", "pass --flyte-config"
            return
        used = ", ".join(f"{name}={_shown(value)}" for name, value in imported.settings.items())
        yield "OK", f"{source}: {used or 'pod settings only'}", ""
        for name in ("endpoint", "storage"):
            if name not in imported.settings:
                yield "WARN", f"Flyte's configuration gives no {name}", f"set --{name}, or the chart's `{name}`"
        if (theirs := imported.settings.get("namespace", self._namespace)) != self._namespace:
            yield "FAIL", f"Flyte's TaskActions are in namespace {theirs}", f"pass --namespace {theirs}"
        if imported.ignored:
            yield "WARN", imported.report, ""
        if storage := imported.settings.get("storage"):
            yield (
                "WARN",
                f"raw data moves from each action's prefix to {storage.rstrip('/')}/raw/",
                "review bucket rules",
            )
        if not imported.leader_elect:
            yield "FAIL", "Flyte's executor.leaderElect is not true", "set it to true, and restart Flyte"

    async def lease(self) -> AsyncIterator[Result]:
        lease = await find(self._client, LEASES.path(self._namespace, FLYTE_LEASE))
        if not lease or not (holder := lease["spec"].get("holderIdentity")):
            yield (
                "FAIL",
                f"nobody holds the lease in namespace {self._namespace}, so both executors would run every task",
                "set Flyte's executor.leaderElect, grant it get, create and update on leases, and restart it",
            )
        else:
            yield "OK", f"{'reserved for Wingbeat, ' * is_pinned(lease['spec'])}held by {holder}", ""

    async def actions(self) -> AsyncIterator[Result]:
        live = await find_all(self._client, TASKACTIONS.path(), UNFINISHED)
        here = [each["spec"] for each in live if each["metadata"]["namespace"] == self._namespace]
        yield "OK", f"{len(here)} unfinished in namespace {self._namespace}", ""
        if others := sorted({each["metadata"]["namespace"] for each in live} - {self._namespace}):
            yield "FAIL", f"Flyte would stop reconciling namespace {', '.join(others)}", "let those actions finish"
        adoptable = {"", *TASK_TYPES, *SleepPlugin.task_types, *EchoPlugin.task_types, *(k.task_type for k in KINDS)}
        for name, count in Counter(each.get("taskType", "") for each in here).items():
            if name not in adoptable:
                advice = "check that Wingbeat has that connector, or let them finish"
                yield "WARN", f"{count} of type {name!r}: only a connector's jobs are adopted", advice
        templates = (_template(each) for each in live if each["metadata"]["namespace"] == self._namespace)
        if count := sum(each.metadata.timeout.seconds > 0 for each in templates):
            yield "WARN", f"{count} with a timeout, which Wingbeat enforces", ""
        yield "WARN", "cached tasks run once more, because Wingbeat's cache keys differ", ""

    async def pods(self) -> AsyncIterator[Result]:
        """Builds the pods that Flyte has built, lets the API server default and admit them, and compares."""
        sample = TaskTemplate(type="python", container={"image": self._imported.pods.co_pilot.image})
        spec = TaskActionSpec(run_name="r", project="p", domain="d", action_name="a0", run_output_base="s3://bucket/r")
        spec.task_template = sample.SerializeToString()
        await self._dry_run(TaskAction(spec=spec))
        pods = await find_all(self._client, PODS.path(self._namespace), f"{LABEL_MANAGED}=true,!{LABEL_GENERATION}")
        by_task = {
            pod["metadata"]["labels"].get("task-name"): (pod, owner["name"])
            for pod in pods
            for owner in pod["metadata"].get("ownerReferences", ())
            if owner["kind"] == "TaskAction"
        }
        compared = 0
        for pod, owner in list(by_task.values())[:COMPARED_TASKS]:
            if action := await find(self._client, TASKACTIONS.path(self._namespace, owner)):
                name = pod["metadata"]["name"]
                try:
                    ours = await self._dry_run(decode(json.dumps(action).encode())[0])
                except (ApiError, PermanentPluginError) as error:
                    yield "FAIL", f"{name} could not be created: {error}", ""
                    continue
                compared += 1
                for difference in _differences(pod["spec"], ours):
                    yield "WARN", f"{name}: {difference}", ""
        yield "OK", f"a task pod is admitted; compared {compared} of Flyte's pods, one per task", ""

    async def _dry_run(self, action: TaskAction) -> Any:
        settings = self._settings.model_copy(update={"pod_file": self._imported.pods}).pod_settings
        template, bucket = parse_template(action.spec.task_template), bucket_of(action.spec.run_output_base)
        context = context_builder(root=bucket, raw_data_prefix=bucket)(action, EngineState(), template, utc_now())
        name = template.metadata.pod_template_name or settings.default_pod_template_name
        base = await find(self._client, POD_TEMPLATES.path(self._namespace, name)) if name else None
        contract = Contract(endpoint=self._imported.settings.get("endpoint", ""))
        pod = build_pod(
            context,
            settings,
            contract,
            namespace=self._namespace,
            pod_template=base and base["template"],
            secrets_follow=True,
        )
        pod["metadata"] |= {"name": "wingbeat-preflight", "ownerReferences": []}
        query = {"dryRun": "All", **STRICT}
        created = await self._client.request("POST", PODS.path(self._namespace), query=query, body=pod)
        return json.loads(created)["spec"]

    async def webhook(self) -> AsyncIterator[Result]:
        for each in await find_all(self._client, WEBHOOKS.path()):
            if any(hook["name"].endswith(".flyte.org") for hook in each.get("webhooks") or ()):
                todo = f"after the take-over: kubectl delete mutatingwebhookconfiguration {each['metadata']['name']}"
                yield "WARN", "Flyte's webhook puts secret values into pod specs", todo


def _shown(value: Any) -> str:
    return " ".join(value) if isinstance(value, tuple) else f"{value:g}s" if isinstance(value, float) else str(value)


def _template(action: Any) -> Any:
    return (
        parse_template(decode(json.dumps(action).encode())[0].spec.task_template)
        if action["spec"].get("taskTemplate")
        else TaskTemplate()
    )


def _schema(crd: Any) -> Any:
    return next((each["schema"]["openAPIV3Schema"] for each in crd["spec"]["versions"] if each["name"] == VERSION), {})


def _status_fields(crd: Any) -> set[str]:
    return set(_schema(crd).get("properties", {}).get("status", {}).get("properties", ()))


def _differences(theirs: Any, ours: Any) -> Iterator[str]:
    containers = list(zip(theirs["containers"], ours["containers"], strict=False))
    for old, new, fields in [(theirs, ours, _POD_FIELDS), *((*pair, _CONTAINER_FIELDS) for pair in containers)]:
        for field in fields:
            if (before := _without_zeros(old.get(field))) != (after := _without_zeros(new.get(field))):
                yield f"{field} {json.dumps(before)} becomes {json.dumps(after)}"
    for old, new in containers:
        names = {each["name"] for each in old.get("env", ())} - {each["name"] for each in new["env"]}
        # The dry run has no secrets. Values are never shown.
        if names and "FLYTE_SECRETS_ENV_PREFIX" not in names:
            yield f"no longer set: {', '.join(sorted(names))}"


def _without_zeros(value: Any) -> Any:
    """Flyte writes empty objects, and quantities of zero for resources that a task does not request."""
    if not isinstance(value, dict):
        return value
    return {key: kept for key, each in value.items() if (kept := _without_zeros(each)) not in (None, "0")} or None
