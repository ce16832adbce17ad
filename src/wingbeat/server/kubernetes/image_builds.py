"""Connects `serve --registry` to the image service and the engine."""

from __future__ import annotations

import base64
import os
from functools import partial
from typing import Any

from wingbeat.control.data.images import Builder
from wingbeat.execution.credentials import Workload
from wingbeat.images import secret_variable
from wingbeat.images.cluster.plugin import POLL_SECONDS, TASK_TYPE, BuildPlugin
from wingbeat.images.cluster.registry import Registry, RegistryError
from wingbeat.kubernetes import ApiError, Client
from wingbeat.kubernetes.secrets import DOCKER_KEY
from wingbeat.plugins.pod import Cluster, NotYet
from wingbeat.plugins.pod.bucket_keys import Holder
from wingbeat.plugins.protocol import Transition
from wingbeat.resources import ActionId, PluginPhase
from wingbeat.server.kubernetes.projects.namespaces import ProjectNamespaces
from wingbeat.server.kubernetes.projects.secrets import read_secret
from wingbeat.settings.model import Settings
from wingbeat.storage import access_variables


class ImageBuilds:
    """The control plane's `Images`. With `projects`, a build has only its project's credentials."""

    def __init__(self, client: Client, settings: Settings, projects: ProjectNamespaces | None = None) -> None:
        self._client, self._settings, self._projects = client, settings, projects
        self.builder = Builder(
            command=(), task_type=TASK_TYPE, secret_variable=secret_variable, timeout=settings.image_build_timeout
        )

    def plugin(self, tasks: Cluster) -> BuildPlugin:
        settings = self._settings
        namespace = settings.build_namespace or f"{settings.namespace}-builds"
        return BuildPlugin(tasks, self._registry, namespace=namespace, storage_variables=self._storage_variables)

    async def problem(self, template: Any, project: str = "") -> str:
        return ""

    async def built(self, name: str, project: str = "") -> str | None:
        registry = self._registry(project)
        try:
            return (project and await registry.find(registry.target(name, project))) or None
        except RegistryError:
            return None  # The SDK hides errors of this call. It starts a build, which reports them.

    def _registry(self, project: str) -> Registry:
        namespace = self._projects.name(project) if self._projects and project else self._settings.namespace
        return Registry(self._settings.registry, partial(self._docker_config, namespace))

    async def _storage_variables(self, id: ActionId) -> dict[str, str]:
        """Raises NotYet."""
        project = id.project
        if self._projects is None:
            return access_variables(self._settings.storage_uri, os.environ)
        if problem := await self._projects.problem(project):
            raise NotYet(Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=problem, check_after=POLL_SECONDS))
        if (keys := self._projects.bucket_keys) and keys.serves(project):
            return keys.variables(Holder(Workload("run", id.org, project, id.domain, id.run), id.run))
        pods = self._projects.pods
        found: dict[str, str] = {}
        for name in pods.default_env_from_secrets:
            data = (await read_secret(self._client, self._projects.name(project), name) or {}).get("data", {})
            found |= {key: base64.b64decode(value).decode(errors="replace") for key, value in data.items()}
        return access_variables(self._settings.storage_uri, found | pods.default_env_vars)

    async def _docker_config(self, namespace: str) -> bytes:
        """Read each time, because some registries' passwords expire within hours."""
        if not (name := self._settings.registry_secret):
            return b""
        try:
            return base64.b64decode((await read_secret(self._client, namespace, name) or {})["data"][DOCKER_KEY])
        except (ApiError, KeyError) as error:
            raise RegistryError(
                f"`registrySecret` is missing, or has no {DOCKER_KEY}. Create it: kubectl create secret "
                f"docker-registry {name} -n {namespace} --docker-server={self._registry('').host} ...",
                permanent=True,
            ) from error
