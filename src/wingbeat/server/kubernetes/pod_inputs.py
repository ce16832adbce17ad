"""Reads what the pods of a run get from the cluster's objects, so that a change ends the reuse of their results."""

from __future__ import annotations

import base64
import json
import re
from typing import Any

import msgspec

from wingbeat.control.recovery.cluster_objects import CONFIG_MAP, KINDS, POD_TEMPLATE, SECRET, references
from wingbeat.control.recovery.secret_versions import UNREADABLE
from wingbeat.control.rpc.errors import NotNow
from wingbeat.control.tenancy.secrets import ScopedValue
from wingbeat.control.tenancy.setting_values import values_of
from wingbeat.control.tenancy.stored_settings import settings_of
from wingbeat.database import Database
from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, Resource, Unreachable
from wingbeat.kubernetes.secrets import SECRETS
from wingbeat.plugins.pod.launches import POD_TEMPLATES
from wingbeat.resources import RunId
from wingbeat.server.kubernetes.projects.namespaces import ProjectNamespaces
from wingbeat.server.kubernetes.projects.secrets import LABEL_COPY
from wingbeat.settings.model import Settings
from wingbeat.storage.access import access_variables

_RESOURCES = {SECRET: SECRETS, CONFIG_MAP: Resource("", "v1", "configmaps"), POD_TEMPLATE: POD_TEMPLATES}
_NAME = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")
_OF_CONTAINERS = ("name", "image", "command", "args", "workingDir", "env", "envFrom", "volumeMounts")
"""What a container runs and sees. Its resources and its place do not count, nor do they in a task's own pod."""


class PodInputs:
    """A `ReadSecret` for declared secrets and for `cluster_objects`, as found in the namespace of the run's pods.

    The scope of an object has all of it but the values of Secrets, so that only their rotation counts as a new value.
    The bucket's credentials do not count."""

    def __init__(
        self, client: Client, database: Database, settings: Settings, projects: ProjectNamespaces | None
    ) -> None:
        self._client, self._database, self._settings, self._projects = client, database, settings, projects
        self._secrets = ClusterSecrets(client, settings.namespace)
        self._set_up: set[str] = set()

    async def read(self, run: RunId, group: str, key: str) -> ScopedValue | None:
        """Raises NotNow."""
        try:
            if group not in KINDS:
                return await self._declared(run, group, key)
            if group == POD_TEMPLATE:
                return _version(await self._template(run, key))
            return _version([(group, key, await self._data(run, group, key))])
        except (ApiError, Unreachable) as error:
            if isinstance(error, ApiError) and error.status == 403 and group in KINDS:
                return ScopedValue(b"", UNREADABLE)
            raise NotNow(f"{key[:100]!r} cannot be read: {error}; try again later") from None

    async def _declared(self, run: RunId, group: str, key: str) -> ScopedValue | None:
        """A project's namespace may have a Secret of its own in place of the copy."""
        if (found := await self._secrets.find(run.project, run.domain, key, group)) is None:
            return None
        value, own = found.value, None
        if self._projects:
            try:
                own = await self._get(run, SECRET, found.object_name)
            except ApiError as error:
                if error.status != 403:  # The namespace is not set up yet, so it will get the copy.
                    raise
        if own and LABEL_COPY not in own["metadata"].get("labels", {}):
            value = base64.b64decode((own.get("data") or {}).get(found.data_key, ""))
        return ScopedValue(value, f"{found.scope.project}/{found.scope.domain}")

    async def _template(self, run: RunId, name: str) -> list[tuple[str, str, Any]]:
        """The kind, name and contents of the PodTemplate that applies, and of the objects that come with it."""
        settings, pods = self._settings, self._settings.pod_file
        if not name:
            stored = await self._database.read(lambda c: settings_of(c, run.org, run.domain, run.project))
            name = values_of(stored).get("pod_template_name") or pods.default_pod_template_name
        template = (await self._get(run, POD_TEMPLATE, name) or {}).get("template", {}).get("spec", {})
        containers = [*template.get("initContainers", ()), *template.get("containers", ())]
        contents = [template.get("volumes"), *({key: each.get(key) for key in _OF_CONTAINERS} for each in containers)]
        found: list[tuple[str, str, Any]] = [(POD_TEMPLATE, "", contents)]
        wanted = {
            *references(contents),
            *((CONFIG_MAP, each) for each in pods.default_env_from_configmaps),
            *((SECRET, each) for each in pods.default_env_from_secrets if each != settings.storage_secret),
        }
        for kind, each in sorted(wanted):
            data = await self._data(run, kind, each)
            if kind == SECRET and each in pods.default_env_from_secrets:
                credentials = access_variables(settings.storage_uri, data)
                data = {key: value for key, value in data.items() if key not in credentials}
            if data:  # Otherwise the pod gets nothing from it that counts.
                found.append((kind, each, data))
        return found

    async def _data(self, run: RunId, kind: str, name: str) -> dict[str, str]:
        """Of a Secret or ConfigMap. Empty if it is missing."""
        found = await self._get(run, kind, name) or {}
        return {**(found.get("data") or {}), **(found.get("binaryData") or {})}

    async def _get(self, run: RunId, kind: str, name: str) -> Any:
        """None if there is no such object. The name may come from a task, and must not lead to another path."""
        if not _NAME.fullmatch(name):
            return None
        namespace = self._settings.namespace
        if self._projects:
            namespace = self._projects.name(run.project)
            # A project's first run may come before its namespace.
            if run.project not in self._set_up and not await self._projects.problem(run.project):
                self._set_up.add(run.project)
        try:
            return json.loads(await self._client.request("GET", _RESOURCES[kind].path(namespace, name)))
        except ApiError as error:
            if error.status != 404:
                raise
            return None


def _version(objects: list[tuple[str, str, Any]]) -> ScopedValue:
    public = [(kind, name, None if kind == SECRET else contents) for kind, name, contents in objects]
    value, scope = (msgspec.json.encode(each, order="sorted") for each in (objects, public))
    return ScopedValue(value, scope.decode())
