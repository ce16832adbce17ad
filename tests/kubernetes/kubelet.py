"""The door of a node that the API server asks for logs."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

from aiohttp import web

from wingbeat.apps.local.certificates import Authority
from wingbeat.kubernetes import Client

from .node import Node


@contextlib.asynccontextmanager
async def log_door(client: Client, node: Node, name: str, folder: Path) -> AsyncIterator[None]:
    """Have `kubectl logs` find what the pods of `node` print, if they name it as theirs."""

    async def logs(request: web.Request) -> web.StreamResponse:
        log = node.logs.get(request.match_info["pod"])
        if log is None:
            return web.Response(status=404)
        asked = request.query
        log.requests.append(dict(asked))
        lines = log.lines
        at = max(0, len(lines) - int(asked["tailLines"])) if "tailLines" in asked else 0
        at = max(at, log.rotated)
        response = web.StreamResponse()
        await response.prepare(request)
        while True:
            while at < len(lines):
                if lines[at][:19] >= asked.get("sinceTime", "")[:19]:
                    await response.write((lines[at] if "timestamps" in asked else lines[at].partition(" ")[2]).encode())
                at += 1
            if log.ended or asked.get("follow") != "true":
                return response
            async with log.news:
                if at == len(lines) and not log.ended:
                    await log.news.wait()

    application = web.Application()
    application.router.add_get("/containerLogs/{namespace}/{pod}/{container}", logs)
    runner = web.AppRunner(application, shutdown_timeout=0.1)
    await runner.setup()
    try:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "node.pem").write_text("".join(Authority(folder).certificate(["node"], dt.datetime.now(dt.UTC))))
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(folder / "node.pem")
        site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls)
        await site.start()
        port = runner.addresses[0][1]
        await client.request("POST", "/api/v1/nodes", body={"metadata": {"name": name}})
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }
        await client.request(
            "PATCH",
            f"/api/v1/nodes/{name}/status",
            body=json.dumps({"status": status}).encode(),
            content_type="application/merge-patch+json",
        )
        yield
    finally:
        await runner.cleanup()
        await client.request("DELETE", f"/api/v1/nodes/{name}")
