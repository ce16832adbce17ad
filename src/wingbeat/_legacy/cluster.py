"""The released arguments and entry functions of `wingbeat controller` and `wingbeat serve`."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec

from wingbeat.plugins.pod import PodSettings
from wingbeat.scheduling.budget import Queue
from wingbeat.server.config.settings import Settings
from wingbeat.server.kubernetes.serving import ClusterServer, ControllerServer


class ClusterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The released arguments of `ClusterEngine` and `run_controller`. The server itself uses `Settings`."""

    storage: str
    endpoint: str
    kubeconfig: str = ""
    context: str = ""
    namespace: str = "flyte"
    host: str = "0.0.0.0"
    port: int = 8081
    identity: str = ""
    max_system_failures: int = 3
    gc_ttl: float = 3600.0
    queues: dict[str, Queue] = {}
    connectors: tuple[str, ...] = ()
    connector_jobs: int = 1000
    log_links: dict[str, str] = {}
    pods: PodSettings = PodSettings()
    webhook_port: int = 0
    database_actions: bool = False

    @property
    def pod_settings(self) -> PodSettings:
        return self.model().pod_settings

    def model(self, **more: str) -> Settings:
        values = msgspec.structs.asdict(self)
        values["queues"] = {name: f"{queue.limit}:{queue.priority}" for name, queue in self.queues.items()}
        pairs = {key: tuple(map("=".join, value.items())) for key, value in values.items() if isinstance(value, dict)}
        return Settings().model_copy(update={**values, **pairs, **more, "pods": None, "pod_file": self.pods})


async def run_controller(
    settings: ClusterSettings, *, events: str, cache: str, cluster: str, stop: asyncio.Event
) -> None:
    """The engine alone. `events` is where it reports, `cluster` its name there, `cache` where cached outputs are
    known."""
    await ControllerServer(settings.model(events=events, cache=cache, cluster=cluster)).run(stop)


class ServeSettings(ClusterSettings, frozen=True, kw_only=True):
    """The released arguments of `serve`. The server itself uses `Settings`."""

    data_dir: Path
    database: str = ""
    allow_remote: bool = False
    allow_host: tuple[str, ...] = ()
    project: str = "default"
    domains: tuple[str, ...] = ("development", "staging", "production")
    apps_url: str = ""
    deliveries: dict[str, str] = msgspec.field(default_factory=dict)
    mail_server: str = ""
    mail_from: str = ""
    data_port: int = 8091
    data_endpoint: str = ""

    @property
    def data_url(self) -> str:
        return self.model().data_url


async def serve(settings: ServeSettings, *, stop: asyncio.Event) -> None:
    """Serve until `stop` is set."""
    await ClusterServer(settings.model()).run(stop)
