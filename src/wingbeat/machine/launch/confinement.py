"""What `--auth` changes about a launch."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec

from wingbeat.machine.protocol import LaunchSpec

CREDENTIAL_VARIABLE = "_WINGBEAT_CREDENTIAL"
_ENDPOINT_VARIABLE = "_U_EP_OVERRIDE"
_CREDENTIAL_PATH = "/wbt_"
"""A plugin's `Job` comes with a credential, which that of the launch replaces."""


class Confinement(msgspec.Struct, frozen=True):
    credential: Callable[[LaunchSpec], str]
    hidden: tuple[str, ...] = ()
    """Files and folders that launches do not see."""
    visible: tuple[str, ...] = ()
    """Folders within `hidden` that they do see."""
    sockets: str = ""
    """A folder that is hidden too, except from reusable workers, which listen there."""

    def variables(self, spec: LaunchSpec) -> dict[str, str]:
        """Added when the process starts, so the credential is never written to disk."""
        if _ENDPOINT_VARIABLE not in spec.env:
            return {}
        token = self.credential(spec)
        endpoint = spec.env[_ENDPOINT_VARIABLE].partition(_CREDENTIAL_PATH)[0]
        return {_ENDPOINT_VARIABLE: f"{endpoint}/{token}", CREDENTIAL_VARIABLE: token}

    def mounts(self, spec: LaunchSpec, folder: Path) -> dict[str, list[str]] | None:
        """Arguments for `mount_namespace.hide`. A container engine fails in a user namespace, and has its own file
        system."""
        if not self.hidden or not spec.private_tmp:
            return None
        hidden = [*self.hidden] if spec.shared else [*self.hidden, self.sockets]
        return {"hidden": hidden, "visible": [*self.visible, str(folder)]}
