"""Without a readiness path, a replica is ready once it has responded. Servers are the real ones."""

from __future__ import annotations

import sys

import pytest
from local_support import HELLO, SERVE, House, phase, revision

from wingbeat.apps.backend import Revision

SITE = """
import os
if os.environ["SAYS"] == "broken":
    import no_such_module

def wsgi(environ, start_response):
    start_response("200 OK" if environ["PATH_INFO"] == "/" else "404 Not Found", [])
    return [os.environ["SAYS"].encode()]

import fastapi
asgi = fastapi.FastAPI()
asgi.get("/{anything:path}")(lambda: print("the handler ran", flush=True) or os.environ["SAYS"])
"""
SERVERS = {
    "gunicorn": "gunicorn --bind 127.0.0.1:8080 --access-logfile - shop:wsgi",
    "uvicorn": "uvicorn --port 8080 --workers 2 shop:asgi",
}
GRPC = """
import concurrent.futures, os, time, grpc
server = grpc.server(concurrent.futures.ThreadPoolExecutor(1))
server.add_insecure_port("127.0.0.1:8080")
while not os.path.exists(os.environ["GATE"]): time.sleep(0.01)
server.start()
server.wait_for_termination()
"""
ONLY_GET = SERVE.replace("    def do_GET", "    def do_OPTIONS(self): self.close_connection = True\n    def do_GET")


def responding(status: int) -> str:
    return SERVE.replace("    def do_GET", f"    def do_OPTIONS(self): self.send_error({status})\n    def do_GET")


def site(house: House, server: str, number: int, says: str) -> Revision:
    (house.root / "shop.py").write_text(SITE if server == "uvicorn" else SITE.partition("import fastapi")[0])
    argv = (sys.executable, "-m", *SERVERS[server].split())
    return revision(number, argv=argv, env={"SAYS": says, "PYTHONPATH": str(house.root)})


@pytest.mark.parametrize("server", SERVERS)
async def test_a_revision_whose_workers_cannot_load_never_replaces_a_working_one(house: House, server: str) -> None:
    async with house.open() as backend:
        await backend.apply(site(house, server, 1, "working"))
        await house.ready()
        log = [line.text async for line in backend.logs(HELLO)]
        assert "the handler ran" not in log and sum("OPTIONS" in line for line in log) <= 1
        await backend.apply(site(house, server, 2, "broken"))
        seen = await house.seen(lambda seen: seen.serving == 2 or seen.revisions[-1].reason, seconds=100)
        assert seen.serving == 1 and "before it responded" in seen.revisions[-1].message
        assert "working" in await house.plane.ask()


@pytest.mark.parametrize("source", [*map(responding, (401, 500, 503)), ONLY_GET], ids=["401", "500", "503", "only GET"])
async def test_any_response_makes_a_first_revision_ready(house: House, source: str) -> None:
    async with house.open() as backend:
        await backend.apply(revision(source=source))
        await house.ready()


@pytest.mark.parametrize("status", [502, 503, 504])
async def test_a_front_process_without_workers_does_not_replace_a_working_revision(house: House, status: int) -> None:
    async with house.open() as backend:
        await backend.apply(revision())
        await house.ready()
        await backend.apply(revision(2, responding(status), start_timeout=3))
        seen = await house.seen(lambda seen: seen.serving == 2 or phase(seen, 2) == "failed")
        assert (seen.serving, seen.revisions[-1].reason) == (1, "ProbeFailed")


async def test_a_grpc_server_is_ready_when_it_speaks_http2(house: House) -> None:
    async with house.open() as backend:
        await backend.apply(revision(source=GRPC, h2c=True, env={"GATE": str(house.root / "gate")}))
        seen = await house.seen(lambda seen: seen.serving or "has not responded" in seen.revisions[0].message)
        assert not seen.serving
        (house.root / "gate").touch()
        await house.ready()
