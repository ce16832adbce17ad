"""Records why a server in a pod could not start, as an Event. A rollback deletes the pod and its log."""

from __future__ import annotations

import contextlib
import datetime as dt
import os
from collections.abc import Iterator
from typing import Any

import click

from wingbeat.cli.errors import CliError
from wingbeat.cli.option_groups import GroupedOptions

REASON = "FailedToStart"
TIMEOUT = 10.0


class ClusterCommand(GroupedOptions):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _recorded():
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with _recorded():
            return super().invoke(ctx)


@contextlib.contextmanager
def _recorded() -> Iterator[None]:
    try:
        yield
    except (CliError, click.ClickException) as error:
        # From the chart's variables, because the settings may be what is wrong.
        pod, namespace = os.environ.get("POD_NAME"), os.environ.get("WINGBEAT_NAMESPACE")
        if pod and namespace:
            _record(namespace, pod, error.message if isinstance(error, CliError) else error.format_message())
        raise


def _record(namespace: str, pod: str, message: str) -> None:
    import asyncio

    async def record() -> None:
        from wingbeat.kubernetes import Client, load_credentials
        from wingbeat.kubernetes.recorder import EventRecorder, ObjectReference

        async with asyncio.timeout(TIMEOUT), Client(load_credentials()) as client:
            recorder = EventRecorder(client, namespace)
            about = ObjectReference("v1", "Pod", namespace, pod, "")
            recorder.warn(about, REASON, "", message, dt.datetime.now(dt.UTC))
            await recorder.flush()

    with contextlib.suppress(Exception):  # It must not hide the error itself.
        asyncio.run(record())
