"""Creates the namespaces of projects, and says what keeps one from being used."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import time
from collections import defaultdict
from collections.abc import Callable
from urllib.parse import urlsplit

import msgspec
import structlog

from wingbeat.database import Database, DatabaseUnavailable
from wingbeat.execution import Contract
from wingbeat.kubernetes import ApiError, Client, Gone, Resource, Unreachable
from wingbeat.plugins.pod import LABEL_MANAGED, PodSettings
from wingbeat.plugins.pod.bucket_keys import PodKeys
from wingbeat.plugins.pod.owner import NAMESPACES
from wingbeat.plugins.pod.replicas import DEPLOYMENTS
from wingbeat.plugins.pod.watch import PODS
from wingbeat.sdk.text.commands import command_line
from wingbeat.server.kubernetes.chart.common import BACK_END, LABEL_SERVER, TASKS
from wingbeat.server.kubernetes.chart.rbac import RBAC, TEMPLATE_KINDS
from wingbeat.server.kubernetes.chart.values import Json
from wingbeat.server.kubernetes.finalizers import release_pods
from wingbeat.server.kubernetes.projects.secrets import ProjectSecrets, read_secret
from wingbeat.server.kubernetes.projects.template import Template, read_projects
from wingbeat.settings.model import Settings, SettingsError
from wingbeat.storage import access_variables

log = structlog.get_logger("wingbeat.projects")

POLL_SECONDS, RESYNC_SECONDS = 2.0, 300.0
"""How soon a new project is noticed, and how often the template is applied again."""
READY_SECONDS, PROBLEM_SECONDS = 60.0, 5.0
"""How long the result of a check is reused."""
_ACCOUNTS = Resource("", "v1", "serviceaccounts")
_KINDS = TEMPLATE_KINDS | {"Namespace": ("", "namespaces"), "RoleBinding": (RBAC, "rolebindings")}
_IDENTITIES = frozenset(
    ["eks.amazonaws.com/role-arn", "iam.gke.io/gcp-service-account", "azure.workload.identity/client-id"]
)
"""Annotations that give a service account an identity in a cloud."""
_MALFORMED = ("failed to create typed patch", "failed to convert")
"""Server-side apply reports these mistakes with status 500."""


def load_template(settings: Settings) -> Template | None:
    """None if all projects share the server's namespace. Raises SettingsError."""
    if settings.projects is None:
        return None
    restricted = bool((settings.pod_file.default_pod_security_context or {}).get("seccompProfile"))
    restricted &= bool((settings.pod_file.default_security_context or {}).get("capabilities"))
    try:
        template = Template(read_projects(settings.projects), settings.namespace, restricted=restricted)
    except ValueError as error:
        raise SettingsError(f"{settings.projects}: {error}") from None
    if template.config.enabled is False:
        return None
    if settings.apps_url and not settings.apps_gateway_port:
        raise SettingsError("with --projects, apps need the gateway to keep their URLs: set --apps-gateway-port")
    return template


class ProjectNamespaces:
    """Every replica checks namespaces. Only the leader changes them, since a rollout has two templates."""

    def __init__(
        self, client: Client, database: Database, template: Template, pods: PodSettings, leading: Callable[[], bool]
    ) -> None:
        self._client, self._database, self._template, self._leading = client, database, template, leading
        self.name, self.server = template.namespace, template.server
        # A TaskAction cannot own a pod in another namespace.
        self.pods = msgspec.structs.replace(pods, default_service_account=TASKS, disable_inject_owner_references=True)
        self.uids: dict[str, str] = {}
        """Of the Namespace of each project, as last read."""
        self._checked: dict[str, tuple[float, str]] = {}
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._applied: set[str] = set()
        self.bucket_keys: PodKeys | None = None
        """For projects without credentials of their own. None if every project needs those."""
        self._storage_secret = ""
        self._with_credentials: set[str] = set()

    def use_bucket_proxy(self, settings: Settings, signing_key: bytes, port: int) -> PodKeys:
        """Call it before the first check. `port` is the data port."""
        host = urlsplit(settings.endpoint).netloc.removesuffix(f":{urlsplit(settings.endpoint).port}")
        self._storage_secret = settings.storage_secret
        self.bucket_keys = PodKeys(
            Contract(settings.endpoint, signing_key=signing_key),
            url=settings.task_data_endpoint or f"http://{host}:{port}",
            storage=settings.storage_uri,
            access=access_variables(settings.storage_uri, os.environ),
            has_own_credentials=self._with_credentials.__contains__,
        )
        return self.bucket_keys

    def secrets(self, project: str) -> ProjectSecrets:
        return ProjectSecrets(self._client, self.server, self.name(project))

    async def projects(self) -> list[str]:
        rows = await self._database.read(lambda c: c.query("SELECT DISTINCT id FROM projects ORDER BY id"))
        return [id for (id,) in rows]

    async def problem(self, project: str, *, fresh: bool = False) -> str:
        """Why nothing can start in the project's namespace, and what to do; empty if it can. Raises Unreachable."""
        async with self._locks[project]:
            expires, before = self._checked.get(project, (0.0, ""))
            if time.monotonic() < expires and (before or not fresh):
                return before
            problem = await self._reconcile(project)
            if problem and problem != before:
                log.warning("a project's namespace is not ready", project=project, problem=problem)
            self._checked[project] = time.monotonic() + (PROBLEM_SECONDS if problem else READY_SECONDS), problem
            return problem

    async def has_earlier_tasks(self, project: str, domain: str) -> bool:
        """Whether some still run in the server's namespace. If that is not known, they may."""
        labels = f"{LABEL_MANAGED}=true,project={project},domain={domain}"
        query = {"labelSelector": labels, "fieldSelector": "status.phase!=Succeeded,status.phase!=Failed", "limit": "1"}
        try:
            return bool(json.loads(await self._client.request("GET", PODS.path(self.server), query=query))["items"])
        except Unreachable:
            return True

    async def run(self, on_ready: Callable[[str], object]) -> None:
        """Reconcile every project until cancelled."""
        due: dict[str, float] = {}
        with contextlib.suppress(DatabaseUnavailable):
            if unknown := self._template.config.overrides.keys() - set(await self.projects()):
                log.warning("`projects.overrides` names projects that do not exist", projects=sorted(unknown))
        while True:
            try:
                for project in await self.projects():
                    if time.monotonic() >= due.get(project, 0.0):
                        self._applied.discard(project)
                        self._checked.pop(project, None)
                        if not await self.problem(project):
                            on_ready(project)
                        due[project] = time.monotonic() + RESYNC_SECONDS
            except (Unreachable, DatabaseUnavailable) as error:
                log.warning("cannot reconcile the namespaces of projects", error=str(error))
            await asyncio.sleep(POLL_SECONDS)

    async def secret_changed(self, project: str) -> None:
        """Update or delete its copies. Without `project`, it is a secret of all."""

        async def refresh(project: str) -> None:
            try:
                await self.secrets(project).refresh(self._template.config.shared_secrets)
            except (ApiError, Gone, Unreachable) as error:
                log.warning("copies of secrets stay outdated until the next resync", project=project, error=str(error))

        await asyncio.gather(*map(refresh, [project] if project else await self.projects()))

    async def _reconcile(self, project: str) -> str:
        name, managed = self.name(project), self._template.managed(project)
        try:
            if problem := await self._check_namespace(project):
                return problem
            due = managed and self._leading() and project not in self._applied
            if due and (refused := await self._apply_template(project)):
                raise refused[0]
            account = json.loads(await self._client.request("GET", _ACCOUNTS.path(name, TASKS)))
            if self._leading() and project not in self._applied:
                await self.secrets(project).refresh(self._template.config.shared_secrets)
            if problem := await self._check_credentials(project, account):
                return problem
            if self._leading():
                self._applied.add(project)
        except ApiError as error:
            self._applied.discard(project)
            manifests = command_line(
                "wingbeat", "projects", "manifests", project, "--namespace", self.server, "--values", "FILE"
            )
            by_hand = f"{manifests} | kubectl apply -f -"
            advice = "checks the chart's `projects` value" if managed else f"sets it up with: {by_hand}"
            return f"namespace {name} of project {project} is not set up ({error}); an administrator {advice}"
        return ""

    async def _check_credentials(self, project: str, account: Json) -> str:
        """Note whether the project has its own for the bucket, and name a Secret that its pods would miss."""
        name = self.name(project)
        has_own = not _IDENTITIES.isdisjoint(account["metadata"].get("annotations") or ())
        for secret in self.pods.default_env_from_secrets:
            exists = await read_secret(self._client, name, secret) is not None
            if secret == self._storage_secret:
                has_own |= exists
            elif not exists:
                return (
                    f"the Secret {secret} with the credentials of project {project} is missing; an administrator "
                    f"creates it with: kubectl create secret generic {secret} -n {name} --from-env-file=FILE"
                )
        if has_own:
            self._with_credentials.add(project)
        else:
            self._with_credentials.discard(project)
        return ""

    async def _has_older_replicas(self) -> bool:
        try:
            deployment = json.loads(await self._client.request("GET", DEPLOYMENTS.path(self.server, BACK_END)))
        except ApiError:
            return False  # It runs outside the cluster.
        status = deployment.get("status", {})
        return bool(status.get("replicas", 0) > status.get("updatedReplicas", 0))

    async def _apply_template(self, project: str, **query: str) -> list[ApiError]:
        """Returns the refusals. They keep back only the ServiceAccounts, without which no pod starts."""
        refused: list[ApiError] = []
        for body in self._template.objects(project):
            if refused and body["kind"] == "ServiceAccount":
                break
            try:
                await self._apply(project, body, **query)
            except ApiError as error:
                refused.append(error)
        return refused

    async def mistakes(self) -> list[str]:
        """What has no effect in the `projects` value. Call it when all namespaces are ready."""
        projects, overrides = await self.projects(), self._template.config.overrides
        found = [f"`overrides` names {name}, which is not a project" for name in overrides if name not in projects]
        managed = list(filter(self._template.managed, projects))
        for project in [*(x for x in managed if x in overrides), *[x for x in managed if x not in overrides][:1]]:
            found += [f"the cluster refuses the {error}" for error in await self._apply_template(project, dryRun="All")]
        return list(dict.fromkeys(found))

    async def _check_namespace(self, project: str) -> str:
        name = self.name(project)
        try:
            metadata = json.loads(await self._client.request("GET", NAMESPACES.path(name=name)))["metadata"]
        except ApiError as error:
            if error.status != 404:
                raise
            self._applied.discard(project)
            if await self._has_older_replicas():  # They may not serve projects, but would get their pods' requests.
                return f"namespace {name} of project {project} is created once the rollout of Wingbeat has finished"
            return ""
        self.uids[project] = metadata["uid"]
        if "deletionTimestamp" in metadata:
            if metadata["labels"].get(LABEL_SERVER) == self.server:
                with contextlib.suppress(ApiError, Gone):  # It may have been deleted while no replica watched it.
                    await release_pods(self._client, name)
            return f"namespace {name} of project {project} is being deleted"
        if metadata["labels"].get(LABEL_SERVER) != self.server:
            return (
                f"namespace {name} does not belong to this installation; an administrator gives it to project "
                f"{project} with: kubectl label namespace {name} {LABEL_SERVER}={self.server}"
            )
        return ""

    async def _apply(self, project: str, body: Json, **query: str) -> None:
        (group, plural), metadata = _KINDS[body["kind"]], body["metadata"]
        kind = Resource(group, body["apiVersion"].rpartition("/")[2], plural)
        path = kind.path(metadata.get("namespace", ""), metadata["name"])
        for delay in (0.1, 0.5, None):
            try:
                applied = await self._client.apply(path, body, query=query)
                break
            except Unreachable as error:
                cause = error.__cause__
                if not isinstance(cause, ApiError) or not cause.message.startswith(_MALFORMED):
                    raise
                raise ApiError(422, "Invalid", f"{body['kind']} {metadata['name']}: {cause}") from None
            except ApiError as error:
                if error.status != 403 or delay is None:
                    raise ApiError(error.status, error.reason, f"{body['kind']} {metadata['name']}: {error}") from None
                await asyncio.sleep(delay)  # A new RoleBinding takes a moment to count.
        if kind == NAMESPACES:
            self.uids[project] = json.loads(applied)["metadata"]["uid"]
