"""The output of `wingbeat apps logs`."""

from __future__ import annotations

import datetime as dt
import re

from wingbeat.cli.errors import EXIT_USAGE, CliError
from wingbeat.cli.server import Server
from wingbeat.cli.terminal import echo, style
from wingbeat.sdk.text.commands import command
from wingbeat.sdk.text.durations import parse_seconds


def parse_since(text: str) -> dt.datetime:
    """A time without an offset is local, and ten digits are a Unix time. Raises CliError."""
    if re.fullmatch(r"[0-9]{10}(\.[0-9]+)?", text):
        return dt.datetime.fromtimestamp(float(text), dt.UTC)
    try:
        try:
            return dt.datetime.now(dt.UTC) - dt.timedelta(seconds=parse_seconds(text))
        except ValueError:
            return dt.datetime.fromisoformat(text).astimezone(dt.UTC)
    except (ValueError, OverflowError):
        raise CliError(
            f"invalid --since {text!r}: expected a duration such as 10m or 2d, or a time such as 2026-05-01T14:30",
            command("wingbeat", "apps", "logs", "--help"),
            EXIT_USAGE,
        ) from None


def print_logs(
    server: Server,
    app: dict[str, str],
    replica: str,
    *,
    follow: bool,
    timestamps: bool,
    since: dt.datetime | None,
    tail: int | None,
    brief: bool = False,
) -> None:
    """With `brief`, a replica's name is shown without that of its app."""
    import pyqwest
    from connectrpc.errors import ConnectError
    from flyteidl2.app.app_definition_pb2 import Identifier
    from flyteidl2.app.app_logs_payload_pb2 import TailLogsRequest
    from flyteidl2.app.app_logs_service_connect import AppLogsServiceClientSync
    from flyteidl2.app.replica_definition_pb2 import ReplicaIdentifier
    from flyteidl2.logs.dataplane.payload_pb2 import SYSTEM, LogsSource

    from wingbeat.apps.log_range import SINCE_HEADER, TAIL_HEADER

    request = TailLogsRequest(source=LogsSource.LIVE_OR_PERSISTED if follow else LogsSource.PERSISTED_ONLY)
    id = Identifier(**app)
    if replica:
        request.replica_id.CopyFrom(ReplicaIdentifier(app_id=id, name=replica))
    else:
        request.app_id.CopyFrom(id)
    headers = server.headers | ({SINCE_HEADER: since.isoformat()} if since else {})
    headers |= {} if tail is None else {TAIL_HEADER: str(tail)}
    names: set[str] = set()
    authority = server.authority()
    http = pyqwest.SyncClient(pyqwest.SyncHTTPTransport(tls_ca_cert=authority)) if authority else None
    try:
        for response in AppLogsServiceClientSync(server.endpoint, http_client=http).tail_logs(request, headers=headers):
            names |= {each.name for each in response.replicas.replicas}
            for batch in response.batches.logs:
                name = batch.replica_id.name
                name = name.removeprefix(f"{id.name}-{id.project}-{id.domain}-") if brief else name
                before = f"{name} | " if len(names) > 1 else ""
                for line in batch.structured_lines:
                    # A carriage return hides nothing here: a visitor could use one to erase the start of a line.
                    text = style(line.message, dim=True) if line.originator == SYSTEM else line.message
                    at = _stamp(line.timestamp.ToDatetime(dt.UTC)) if timestamps else ""
                    echo(f"{at}{style(before, fg='cyan')}{text}")
    except ConnectError as error:
        raise CliError(error.message, "") from None
    except KeyboardInterrupt:
        return


def _stamp(at: dt.datetime) -> str:
    """In a form that `--since` accepts."""
    return style(at.astimezone().isoformat(timespec="milliseconds"), dim=True) + " "
