"""An app, and tasks that call it. Variables of the deploying shell choose its name, queue and scaling."""

import asyncio
import json
import os
import socket
import urllib.request

import flyte
import flyte.app
from fastapi import FastAPI, Request, Response, WebSocket
from fastapi.responses import StreamingResponse
from flyte.app.extras import FastAPIAppEnvironment

CHOSEN = json.loads(os.environ.get("SERVICE", "{}"))
app = FastAPI()
env = FastAPIAppEnvironment(
    name=CHOSEN.get("name", "service"),
    app=app,
    cluster_pool=CHOSEN.get("queue", "default"),
    resources=flyte.Resources(**CHOSEN["resources"]) if "resources" in CHOSEN else None,
    requires_auth=CHOSEN.get("auth", True),
    scaling=flyte.app.Scaling(replicas=tuple(CHOSEN.get("replicas", (1, 1))), scaledown_after=CHOSEN.get("idle")),
    timeouts=flyte.app.Timeouts(request=CHOSEN.get("timeout")),
    env_vars={"SERVICE": json.dumps(CHOSEN), **CHOSEN.get("env", {})},
)
on_node = flyte.TaskEnvironment("on-node", resources=flyte.Resources(cpu=1, memory="400Mi"))
on_login = flyte.TaskEnvironment("on-login", depends_on=[on_node])


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=100) as response:
        return json.load(response)["name"]


def internal(name: str) -> str:
    return os.environ["INTERNAL_APP_ENDPOINT_PATTERN"].format(app_fqdn=name)


@app.get("/who")
async def who(seconds: float = 0) -> dict:
    await asyncio.sleep(seconds)
    job = os.environ.get("SLURM_JOB_ID", "")
    return {"name": env.name, "version": CHOSEN.get("version", 1), "job": job, "node": socket.gethostname()}


@app.get("/call")
def call(name: str) -> list[str]:
    return [fetch(f"{internal(name)}/who"), fetch("http://localhost:8080/who")]


@app.get("/scheme")
def scheme(request: Request, of: str = "") -> dict:
    return {"name": fetch(f"{internal(of)}/scheme") if of else request.url.scheme}


@app.post("/echo")
async def echo(request: Request) -> Response:
    return Response(await request.body())


@app.get("/events")
async def events(count: int) -> StreamingResponse:
    async def ticks():
        for number in range(count):
            yield f"data: {number}\n\n"
            await asyncio.sleep(0.5)

    return StreamingResponse(ticks(), media_type="text/event-stream")


@app.websocket("/upper")
async def upper(connection: WebSocket) -> None:
    await connection.accept()
    async for text in connection.iter_text():
        await connection.send_text(text.upper())


@on_node.task
def from_node(name: str) -> str:
    return fetch(f"{internal(name)}/who")


@on_login.task
def from_both(name: str) -> list[str]:
    return [fetch(f"{internal(name)}/who"), from_node(name)]
