"""The variables with which a pod uses the bucket through the server. Pure.

See docs/decisions/0048-pods-use-the-bucket-proxy.md.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping

import msgspec

from wingbeat.execution import Contract
from wingbeat.execution.credentials import Workload, sign, verify
from wingbeat.plugins.common.references import escape
from wingbeat.plugins.pod.settings import Json
from wingbeat.sdk.runtime.bucket_proxy import CREDENTIAL_VARIABLE, PROXY_VARIABLE, Proxy
from wingbeat.storage.access import AWS_ENDPOINTS

_PREFIX = "wbd_"
_OWN_CREDENTIAL = "$(_U_EP_OVERRIDE)"
"""The kubelet fills it in, so the secret of a key is written nowhere."""


class Holder(msgspec.Struct, frozen=True, array_like=True):
    """What a key's id says, under the server's signature."""

    workload: Workload
    run: str = ""
    """The run whose inputs from other projects it may read."""


class PodKeys:
    """Makes the keys of pods for the bucket proxy at `url`, and reads their ids.

    An id is public. The secret is the holder's own credential, so a key is stored nowhere, every replica can check it,
    and it ends with that credential. Only the SDK's variables name the proxy: Amazon's would hide a pod's workload
    identity or its own keys from other clients.
    """

    def __init__(
        self,
        contract: Contract,
        *,
        url: str,
        storage: str,
        access: Mapping[str, str],
        has_own_credentials: Callable[[str], bool],
    ) -> None:
        """`access` has the server's variables for the bucket, of which only the location is passed on."""
        self._contract, self._url, self._storage = contract, url, storage
        self._store_url = next((access[name] for name in AWS_ENDPOINTS if name in access), "")
        self._region = {name: value for name, value in access.items() if name in ("AWS_REGION", "AWS_DEFAULT_REGION")}
        self._has_own_credentials = has_own_credentials

    @property
    def needs_hooks(self) -> bool:
        """Whether only a patched SDK finds the proxy."""
        return not self._storage.startswith("s3://")

    def serves(self, project: str) -> bool:
        return not self._has_own_credentials(project)

    def holder(self, key_id: str) -> Holder | None:
        payload = verify(self._contract.signing_key, _PREFIX, key_id)
        return None if payload is None else msgspec.json.decode(payload, type=Holder)

    def secret(self, holder: Holder) -> str:
        return holder.workload.endpoint(self._contract.endpoint, self._contract.signing_key)

    def variables(self, holder: Holder) -> dict[str, str]:
        """For a process of ours. They include the secret."""
        return {PROXY_VARIABLE: json.dumps(self._proxy(holder)), CREDENTIAL_VARIABLE: self.secret(holder)}

    def give(self, spec: Json, holder: Holder) -> None:
        """Add the key to a pod that has the credential of `holder`, unless its project has credentials of its own."""
        if not self.serves(holder.workload.project):
            return
        proxy = self._proxy(holder)
        for_hooks = {PROXY_VARIABLE: escape(json.dumps(proxy)), CREDENTIAL_VARIABLE: _OWN_CREDENTIAL}
        for_sdk = {
            "FLYTE_AWS_ENDPOINT": proxy.url,
            "FLYTE_AWS_ACCESS_KEY_ID": proxy.key_id,
            "FLYTE_AWS_SECRET_ACCESS_KEY": _OWN_CREDENTIAL,
        }
        for container in [*spec["containers"], *(spec.get("initContainers") or [])]:
            given = container.get("env") or []
            has_key = {"name": "FLYTE_AWS_ENDPOINT", "value": proxy.url} in given  # That of a reusable pod's action.
            replaced = {*for_hooks, *(for_sdk if has_key else ())}
            kept = [each for each in given if each["name"] not in replaced]
            names = {each["name"] for each in kept}
            if "_U_EP_OVERRIDE" not in names:
                continue
            added = dict(for_hooks)
            if not self.needs_hooks and names.isdisjoint(for_sdk):
                added |= for_sdk
            elif self._store_url and names.isdisjoint(AWS_ENDPOINTS):  # Keys of its own are for the same store.
                added["FLYTE_AWS_ENDPOINT"] = self._store_url
            if names.isdisjoint(("AWS_REGION", "AWS_DEFAULT_REGION")):
                added |= self._region
            container["env"] = [*kept, *({"name": name, "value": value} for name, value in added.items())]

    def _proxy(self, holder: Holder) -> Proxy:
        key_id = sign(self._contract.signing_key, _PREFIX, msgspec.json.encode(holder))
        return Proxy(self._url, self._storage, key_id, self._store_url)
