"""The control plane: Flyte's RPC services, which the SDK, the CLI and running tasks call."""

from wingbeat.control.data.images import Builder
from wingbeat.control.data.loglinks import LogLinks
from wingbeat.control.pruning.retention import Policy as RetentionPolicy
from wingbeat.control.pruning.retention import Pruned, Retention
from wingbeat.control.rpc.errors import ControlError
from wingbeat.control.services import ControlPlane
from wingbeat.control.settings import ControlSettings
from wingbeat.control.tenancy.secrets import KeyUnusable, SecretKeeper, Vault
from wingbeat.control.workflow.dataproxy import Links
from wingbeat.logs import LogLine, LogSource

__all__ = [
    "Builder",
    "ControlError",
    "ControlPlane",
    "ControlSettings",
    "KeyUnusable",
    "Links",
    "LogLine",
    "LogLinks",
    "LogSource",
    "Pruned",
    "Retention",
    "RetentionPolicy",
    "SecretKeeper",
    "Vault",
]
