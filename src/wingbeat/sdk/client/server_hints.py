"""When `flyte run` or `flyte serve` fails for want of a server, names the `wingbeat` command that helps.

The hint is one more line on standard error. The SDK's message and exit code stay as they are.
"""

from __future__ import annotations

import os
import shlex
import socket
import sys
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml  # type: ignore[import-untyped]

DATA_DIR_KEY = "wingbeatDataDir"
"""Written by `wingbeat init` for a data folder other than the default. It only improves suggested commands."""
COMMANDS = {"flyte.cli._run": ("RunTaskCommand", "run_args"), "flyte.cli._serve": ("ServeAppCommand", "serve_args")}


def install() -> None:
    for module, (name, arguments) in COMMANDS.items():
        if kind := getattr(sys.modules.get(module), name, None):
            _patch(kind, arguments)


def _patch(kind: Any, arguments: str) -> None:
    original = kind.invoke

    def invoke(self: Any, ctx: Any) -> Any:
        try:
            return original(self, ctx)
        except (Exception, SystemExit):
            try:
                hint = "" if getattr(self, arguments).local else _hint(ctx.find_root().obj)
            except Exception:  # A hint must never replace the error.
                hint = ""
            if hint:
                print(hint, file=sys.stderr)
            raise

    kind.invoke = invoke


def _hint(options: Any) -> str:
    endpoint = options.endpoint or options.config.platform.endpoint
    if os.environ.get("FLYTE_API_KEY"):
        return ""
    if not endpoint:
        return "No server is configured in this folder. For Wingbeat, run: wingbeat up --detach && wingbeat init"
    address = urlsplit("//" + endpoint.rpartition("://")[2].lstrip("/"))
    if address.hostname not in ("localhost", "127.0.0.1", "::1") or not address.port:
        return ""
    try:
        socket.create_connection((address.hostname, address.port), timeout=1).close()
    except ConnectionRefusedError:
        folder = "" if options.endpoint else _data_folder(Path(options.config.source))
        start = "wingbeat up --detach" + (f" --data-dir {shlex.quote(folder)}" if folder else "")
        return f"No server is running at {address.netloc}. If it is Wingbeat's, start it: {start}"
    return ""


def _data_folder(config: Path) -> str:
    if config.name == "flyte.yaml" and config.with_name("layout").exists():
        return str(config.resolve().parent)
    return str(yaml.safe_load(config.read_bytes()).get(DATA_DIR_KEY, ""))
