"""The proxy's process: told by a server over a Unix socket what to do, and going on without one.

Each line on the socket is a JSON array. A server sends `[number, operation, argument, ...]` and gets
`[number, result]`; `["demand", app]` comes by itself.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import logging
import os
import ssl
import sys
from pathlib import Path
from typing import Any

import msgspec

from wingbeat.apps.backend import AppId
from wingbeat.apps.local.dataplane import ACCESS_COLUMNS, Ingress, Route
from wingbeat.apps.local.proxy.application import Application
from wingbeat.apps.local.proxy.directory import Directory
from wingbeat.apps.local.proxy.listener import Listener


class Proxy:
    def __init__(self, ingress: Ingress, folder: Path, max_held: int) -> None:
        self._ingress = ingress
        self._folder = folder
        self._directory = Directory(ingress, self._demand, max_held)
        self._listeners: list[Listener] = []
        self._server: asyncio.StreamWriter | None = None
        self._context: tuple[int, ssl.SSLContext] | None = None

    async def run(self, path: Path) -> None:
        tls = self._tls if self._ingress.tls else None
        for public, host, port in (
            (True, self._ingress.host, self._ingress.port),
            (False, "127.0.0.1", self._ingress.internal_port),
        ):
            application = Application(self._directory, self._ingress, public=public, log=self._log)
            listener = Listener(application, host, port, tls if public else None)
            listener.bind()
            self._listeners.append(listener)
        path.unlink(missing_ok=True)
        server = await asyncio.start_unix_server(self._serve, str(path), limit=64 << 20)
        path.chmod(0o600)
        await server.serve_forever()

    def _demand(self, app: AppId) -> None:
        if self._server is not None:
            self._server.write(msgspec.json.encode(["demand", app]) + b"\n")

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """The newest server counts."""
        self._server = writer
        while line := await reader.readline():
            number, operation, *arguments = msgspec.json.decode(line)
            result = await getattr(self, f"do_{operation}")(*arguments)
            writer.write(msgspec.json.encode([number, result]) + b"\n")
        if self._server is writer:
            self._server = None
        writer.close()

    async def do_open(self) -> None:
        for listener in self._listeners:
            listener.open()

    async def do_routes(self, routes: Any) -> None:
        await self._directory.set_routes(msgspec.convert(routes, list[Route]))

    async def do_demand(self) -> None:
        self._directory.ask_again()

    async def do_endpoints(self, app: Any, revision: int, ports: list[int]) -> None:
        await self._directory.set_endpoints(msgspec.convert(app, AppId), revision, ports)

    async def do_refuse(self, app: Any, why: str) -> None:
        await self._directory.refuse(msgspec.convert(app, AppId), why)

    async def do_load(self, app: Any) -> Any:
        return self._directory.traffic[msgspec.convert(app, AppId)].load()

    def _tls(self) -> ssl.SSLContext:
        """With the certificate as it is now."""
        file = self._folder / "certificate.pem"
        changed = file.stat().st_mtime_ns
        if self._context is None or self._context[0] != changed:
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.load_cert_chain(file)
            context.set_alpn_protocols(["h2", "http/1.1"])
            self._context = changed, context
        return self._context[1]

    def _log(self, note: dict[str, Any]) -> None:
        now = dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        values = {"time": now, "flags": None, **note}
        texts = ("" if values[name] is None else str(values[name]) for name in ACCESS_COLUMNS)
        line = " ".join(text.replace(" ", "%20") or "-" for text in texts) + "\n"
        with open(self._folder / "access.log", "a") as file:
            file.write(line)


def _path(kind: type, value: Any) -> Any:
    return Path(value) if kind is Path else value


def main() -> None:
    folder, path, max_held = Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])
    ingress = msgspec.json.decode((folder / "ingress.json").read_bytes(), type=Ingress, dec_hook=_path)
    logging.getLogger("uvicorn.error").setLevel(logging.WARNING)
    os.umask(0o077)
    asyncio.run(Proxy(ingress, folder, max_held).run(path))


if __name__ == "__main__":
    main()
