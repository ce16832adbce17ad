"""Apps whose requests take long. Another RELEASE makes a new revision."""

import asyncio
import os

import flyte
import flyte.app
from fastapi import FastAPI, WebSocket
from fastapi.responses import StreamingResponse
from flyte.app.extras import FastAPIAppEnvironment

api = FastAPI()
COMMON = {
    "app": api,
    "image": flyte.Image.from_base("dev.local/apps:1"),  # APP_IMAGE of ../images.py
    "resources": flyte.Resources(cpu=("50m", 1), memory="400Mi"),
    "scaling": flyte.app.Scaling(replicas=(1, 1)),
    "env_vars": {"RELEASE": os.environ.get("RELEASE", "1")},
}
model = FastAPIAppEnvironment(name="model", **COMMON)
shop = FastAPIAppEnvironment(name="shop", domain=flyte.app.Domain(custom_domain="shop.example.net"), **COMMON)


@api.get("/slow")
async def slow(seconds: int) -> int:
    await asyncio.sleep(seconds)
    return seconds


@api.get("/events")
async def events(seconds: int) -> StreamingResponse:
    async def ticks():
        for number in range(seconds):
            await asyncio.sleep(1)
            yield f"data: {number}\n\n"

    return StreamingResponse(ticks(), media_type="text/event-stream")


@api.websocket("/echo")
async def echo(socket: WebSocket) -> None:
    await socket.accept()
    async for text in socket.iter_text():
        await socket.send_text(text.upper())
