"""The engine's wiring that is the same on every back end."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Sequence
from typing import Any

from wingbeat.concurrency.supervisor import Supervisor
from wingbeat.engine import Collector, Controller, Policy, utc_now
from wingbeat.plugins import Plugin, PluginRegistry
from wingbeat.plugins.common.mask import NO_MASK, FindMask
from wingbeat.plugins.connector import ConnectorPlugin, Connectors
from wingbeat.plugins.connector.plugin import KeepLog
from wingbeat.plugins.loading import CommonServices
from wingbeat.resources import ActionId
from wingbeat.server.wiring import context_builder
from wingbeat.settings.model import Settings
from wingbeat.stores import Store


def build_engine(
    settings: Settings,
    store: Store,
    plugins: Iterable[Plugin],
    *,
    root: str,
    raw_data_prefix: str,
    coalesce: tuple[float, float] = (0.0, 0.0),
    **options: Any,
) -> Controller:
    """`coalesce` delays the status writes of starting and running attempts. `options` go to the `Controller`."""
    context = context_builder(root=root, raw_data_prefix=raw_data_prefix, namespace=settings.namespace)
    starts, runs = coalesce
    policy = Policy(
        max_system_failures=settings.max_system_failures,
        gather_starts=starts,
        gather_runs=runs,
        gather_queued=10 * starts,
        ignore_spec_fields=settings.ignore_spec_fields,
    )
    registry = PluginRegistry(plugins, settings.plugins_by_type)
    run_limits = {queue: each.runs for queue, each in settings.run_limits_by_queue.items()}
    return Controller(store, registry, context, policy=policy, run_limits=run_limits, **options)


def connector_plugins(
    settings: Settings, services: CommonServices, supervisor: Supervisor, keep_log: KeepLog, run_mask: FindMask | None
) -> list[Plugin]:
    """The connector plugin, if any connector servers are configured."""

    async def keep_masked(id: ActionId, attempt: int, lines: Sequence[tuple[dt.datetime, str]]) -> None:
        mask = await run_mask(id.run_id) if run_mask else NO_MASK
        await keep_log(id, attempt, [(at, mask.text(line)) for at, line in lines])

    if not settings.connectors:
        return []
    connectors = Connectors(settings.connectors)
    supervisor.start("connector discovery", connectors.keep_fresh, leader_only=True)
    plugin = ConnectorPlugin(
        connectors,
        services.storage,
        services.secrets,
        keep_log=keep_masked,
        namespace=settings.namespace,
        most=settings.connector_jobs,
        requeue=services.requeue,
    )
    return [plugin]


def collect_garbage(settings: Settings, store: Store, controller: Controller, supervisor: Supervisor) -> None:
    """Start deleting expired TaskActions. The controller must have been started."""
    ttl, interval = dt.timedelta(seconds=settings.gc_ttl), settings.gc_interval
    collector = Collector(store, controller.informer, ttl=ttl, clock=utc_now, interval=interval, page=settings.gc_page)
    supervisor.start("garbage collector", collector.run, leader_only=True)
