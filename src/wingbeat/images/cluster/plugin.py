"""Runs `build-image` as a pod in the build namespace.

That pod has more privileges than a task, so it is made only of the administrator's PodTemplate. No variable, label,
service account or command of the run reaches it.
"""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Callable
from importlib.metadata import version
from typing import Any

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.images.build_run import read_request, write_reference
from wingbeat.images.cluster.buildah import BUILD_FILE, LOGINS_FILE, Build
from wingbeat.images.cluster.registry import Logins, Registry, RegistryError, parse_logins
from wingbeat.images.recipe import digest_of, secret_variable
from wingbeat.kubernetes import ApiError
from wingbeat.kubernetes.secrets import DOCKER_CONFIG, DOCKER_KEY, SECRETS
from wingbeat.plugins.common.secrets import usable
from wingbeat.plugins.pod import (
    LABEL_ACTION,
    LABEL_ATTEMPT,
    LABEL_GENERATION,
    LABEL_MANAGED,
    Cluster,
    NotYet,
    Pod,
    PodPlugin,
    PodSettings,
    label_value,
)
from wingbeat.plugins.pod.owner import NamespaceOwner
from wingbeat.plugins.pod.refusals import already_exists, refused, system_failure
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.pod.targets import PRIMARY
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import ActionId, PluginPhase, Reason
from wingbeat.resources.taskaction import ANNOTATION_CACHE_OVERWRITE
from wingbeat.sdk.text import advice

TASK_TYPE = "wingbeat-image-build"
POD_TEMPLATE = "wingbeat-builder"
LABEL_IMAGE = "wingbeat.dev/image"
POLL_SECONDS = 3.0
_MOUNT = "/run/wingbeat"


class BuildPlugin(PodPlugin):
    id = "image-build"
    task_types: tuple[str, ...] = (TASK_TYPE,)
    create_first = False

    def __init__(
        self,
        tasks: Cluster,
        registry: Callable[[str], Registry],
        *,
        namespace: str,
        storage_variables: Callable[[ActionId], Awaitable[dict[str, str]]],
    ) -> None:
        """`tasks` is where tasks run, and their secrets are. `registry` takes a project, or "" for the server."""
        super().__init__(
            tasks.client,
            tasks.storage,
            namespace=namespace,
            contract=tasks.contract,
            settings=PodSettings(),
            secrets=tasks.secrets,
            owner=NamespaceOwner(tasks.client, namespace),
            capacity=tasks.capacity,
        )
        self._registry, self._storage_variables = registry, storage_variables
        self._user = int((tasks.settings.default_pod_security_context or {}).get("runAsUser") or 0)
        self._building: dict[str, tuple[str, str]] = {}
        """By image label, the uid and run of the action that builds it. It covers pods that the watch lacks yet."""

    async def _pod_template(self, name: str) -> Json | None:
        return await super()._pod_template(POD_TEMPLATE)

    async def _launch(self, context: TaskExecutionContext) -> Transition:
        """The engine does not finalize an attempt that ends without a pod."""
        try:
            transition = await super()._launch(context)
        except (PermanentPluginError, ApiError):
            await self._release(context)
            raise
        if transition.error is not None or transition.phase is PluginPhase.SUCCESS:
            await self._release(context)
        return transition

    async def _build(self, context: TaskExecutionContext, pod_template: Json | None) -> Json:
        request = await read_request(self._storage, context.input_uri)
        registry, variables = self._registry(context.id.project), await self._storage_variables(context.id)
        target = registry.target(request.name, context.id.project)
        force = context.action.metadata.annotations.get(ANNOTATION_CACHE_OVERWRITE) == "true"
        label = digest_of([target])
        if other := self._claim(label, context):
            reason = f"run {other} is building the same image; {advice.BUILD_LOG(context.id, run=other)}"
            raise NotYet(Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=POLL_SECONDS))
        try:
            found, own = await registry.find(target), await registry.logins()
            servers = await self._registry("").logins()
            if force or not found:
                await registry.check_private(target)
        except RegistryError as error:
            if error.permanent:
                raise PermanentPluginError("RegistryRefused", str(error)) from error
            raise NotYet(system_failure("RegistryUnavailable", str(error))) from error
        if found and not force:
            await write_reference(self._storage, context.paths.prefix, found)
            reasons = (Reason(f"the image is already built: {found}", context.now),)
            raise NotYet(Transition(phase=PluginPhase.SUCCESS, output_uri=context.paths.prefix, reasons=reasons))
        secrets, logins = await self._read_secrets(context)
        if registry.prefix in own:
            logins[target.rpartition(":")[0]] = own[registry.prefix]
        build = Build(
            request=request,
            target=target,
            insecure=registry.insecure,
            force=force,
            sdk=version("flyte"),
            user=self._user,
            storage=self._storage.base_uri,
            storage_variables=variables,
            outputs=context.paths.prefix,
            secrets=secrets,
        )
        # The kubelet pulls the builder with the last file, which the pod does not mount.
        await self._create_secret(
            context, {BUILD_FILE: build, LOGINS_FILE: {"auths": own | logins}, DOCKER_KEY: {"auths": servers}}
        )
        return self._pod(context, pod_template or {}, label)

    def _claim(self, label: str, context: TaskExecutionContext) -> str:
        """Become the builder of an image, or return the run that is."""
        uid = context.action.metadata.uid
        for pod in self.cache.items():  # An earlier leader may have created it.
            going = not (pod.finished or pod.metadata.deletion_timestamp)
            if going and pod.metadata.labels.get(LABEL_IMAGE) == label and pod.action_uid != uid:
                return pod.metadata.labels["run"]
        builder, run = self._building.setdefault(label, (uid, context.id.run))
        return "" if builder == uid else run

    async def _read_secrets(self, context: TaskExecutionContext) -> tuple[dict[str, str], Logins]:
        """The values for the image's steps, and the logins among them for its base. Raises PermanentPluginError."""
        assert self._secrets is not None
        values: dict[str, str] = {}
        logins: Logins = {}
        for secret in context.template.security_context.secrets:
            value = await self._secrets.value(context.id, secret.group, secret.key)
            usable(secret, value, project=context.id.project, domain=context.id.domain)
            assert value is not None
            values[secret_variable(secret)] = value.decode()
            logins |= parse_logins(value)
        return values, logins

    async def _create_secret(self, context: TaskExecutionContext, files: dict[str, Any]) -> None:
        name = self._secret_name(context)
        data = {key: base64.b64encode(msgspec.json.encode(content)).decode() for key, content in files.items()}
        body = {"metadata": {"name": name}, "type": DOCKER_CONFIG, "data": data}
        try:
            await self._client.request("POST", SECRETS.path(self._namespace), body=body)
        except ApiError as error:
            if not already_exists(error):
                raise NotYet(refused(error, "Secret", name)) from error

    def _secret_name(self, context: TaskExecutionContext) -> str:
        return f"build-{digest_of([context.action.metadata.uid, str(context.generation)])}"

    def _pod(self, context: TaskExecutionContext, template: Json, image_label: str) -> Json:
        id, secret = context.id, self._secret_name(context)
        metadata, spec = template.get("metadata") or {}, template["spec"]
        container = spec["containers"][0]
        container["command"] = ["python", "-m", Build.__module__, _MOUNT]
        container.setdefault("volumeMounts", []).append({"name": "build", "mountPath": _MOUNT, "readOnly": True})
        items = [{"key": name, "path": name} for name in (BUILD_FILE, LOGINS_FILE)]
        spec.setdefault("volumes", []).append({"name": "build", "secret": {"secretName": secret, "items": items}})
        spec.setdefault("imagePullSecrets", []).append({"name": secret})
        labels = {
            "project": id.project,
            "domain": id.domain,
            "run": label_value(id.run),
            "action": label_value(id.action),
            LABEL_MANAGED: "true",
            LABEL_ACTION: context.action.metadata.uid,
            LABEL_ATTEMPT: str(context.attempt),
            LABEL_GENERATION: str(context.generation),
            LABEL_IMAGE: image_label,
        }
        metadata = {
            "name": self._name(context),
            "labels": metadata.get("labels", {}) | labels,
            "annotations": metadata.get("annotations", {}) | {PRIMARY: container["name"]},
        }
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec | {"restartPolicy": "Never"}}

    async def abort(self, context: TaskExecutionContext) -> None:
        await super().abort(context)
        await self._release(context)

    async def finalize(self, context: TaskExecutionContext) -> None:
        await self._release(context)
        await super().finalize(context)

    async def _after_withdrawal(self, context: TaskExecutionContext, found: Pod) -> None:
        await self._release(context)

    async def _release(self, context: TaskExecutionContext) -> None:
        """Give up the claim on the image, and delete the build's credentials."""
        self._building = {key: each for key, each in self._building.items() if each[0] != context.action.metadata.uid}
        try:
            await self._client.request("DELETE", SECRETS.path(self._namespace, self._secret_name(context)))
        except ApiError as error:
            if error.status not in (403, 404):  # Without the Role, none was created either.
                raise
