"""Which data plane this computer gets."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from wingbeat.apps.local.dataplane import DataPlane, DataPlaneUnavailable, Ingress
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.envoy.process import find_envoy
from wingbeat.apps.local.outliving import OutlivingProcess
from wingbeat.apps.local.proxy.plane import ProxyDataPlane


def data_plane(ingress: Ingress, *, folder: Path, runtime_dir: Path, marker: str, logger: Any) -> DataPlane:
    """Envoy where it is installed, and a slower proxy of our own elsewhere."""
    kind: type[EnvoyDataPlane] | type[ProxyDataPlane] = EnvoyDataPlane
    try:
        find_envoy()
    except DataPlaneUnavailable as error:
        logger.warning("apps_without_envoy", reason=str(error), instead="a slower proxy")
        kind = ProxyDataPlane
    return kind(ingress, folder=folder, runtime_dir=runtime_dir, marker=marker, logger=logger)


def left_in(folder: Path) -> bool:
    """Whether a data plane with this folder goes on serving without a server, and so holds its ports."""
    return OutlivingProcess(folder / "process.json", folder / "envoy.log", "").left()
