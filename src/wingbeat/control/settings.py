"""What the control plane is told when it is put together."""

from __future__ import annotations

import msgspec

from wingbeat.execution.fields import Mode
from wingbeat.resources import DEFAULT_ORG
from wingbeat.scheduling.budget import Budget

DOMAINS = (("development", "Development"), ("staging", "Staging"), ("production", "Production"))


class ControlSettings(msgspec.Struct, frozen=True, kw_only=True):
    endpoint: str
    """The URL of this server, without a trailing slash; links are made of it."""
    public_url: str = ""
    """Where this server is reached from elsewhere, for links that are sent out. Empty: at `endpoint`."""
    run_base: str
    """Below it every run gets `<org>/<project>/<domain>/<run>` for its inputs and outputs. Within the storage."""
    raw_data_prefix: str = ""
    """Default for runs that name none; empty leaves it to the engine."""
    org: str = DEFAULT_ORG
    user: str = ""
    """Whom runs and deployments are ascribed to; empty is the user that owns the server."""
    default_project: str = "default"
    domains: tuple[tuple[str, str], ...] = DOMAINS
    """Id and display name."""
    can_observe: bool = False
    """Whether plain tasks of a run that asks for observation get it here."""
    catch_up: int = 1
    """How many runs of each schedule that were missed (no server ran) are made up for, the newest."""
    queues: tuple[str, ...] = ()
    """The named queues that there are."""
    limited_queues: frozenset[str] = frozenset()
    """Those of them that limit the concurrency or the rate of actions."""
    overlap_by_queue: dict[str, str] = {}
    """The overlap policy of triggers that use the queue and name none."""
    log_links: dict[str, str] = {}
    """Links beside the attempts of all tasks: names, and URLs with variables."""
    deliveries: dict[str, str] = {}
    """Where notifications go that runs ask for by name: URLs of webhooks, and `mailto:` addresses."""
    mail_server: str = ""
    """What sends mails, e.g. `smtp://user:password@mail.example.com:587`."""
    mail_from: str = ""
    start_command: str = "wingbeat up"
    """What starts this server; messages name options of it."""
    heartbeat_seconds: float = 10.0
    """How long a watch may be silent; clients that are gone are noticed by it."""
    upload_seconds: int = 3600
    """The longest life of a signed URL."""
    keep_trigger_state: bool = False
    """A deployment activates or deactivates a trigger only if it changes the declared state."""
    slurm: bool = False
    resource_queue: str = ""
    """For tasks that request resources and name no queue."""
    namespace: str = "flyte"
    """Of the TaskActions. It is part of where their outputs go."""
    machine: Budget | None = None
    """The budget of the one machine that runs all tasks. None on Slurm and Kubernetes."""

    @property
    def runs_pods(self) -> bool:
        return self.start_command != "wingbeat up"

    @property
    def mode(self) -> Mode:
        return Mode.PODS if self.runs_pods else Mode.MACHINE | Mode.SLURM if self.slurm else Mode.MACHINE
