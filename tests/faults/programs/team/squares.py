"""An app that says who asked which of its versions."""

import asyncio

import flyte
from fastapi import FastAPI, Header
from flyte.app import Scaling
from flyte.app.extras import FastAPIAppEnvironment

VERSION = 1
app = FastAPI()
env = FastAPIAppEnvironment(
    name="squares", app=app, resources=flyte.Resources(cpu="250m"), scaling=Scaling(replicas=(1, 2))
)


@app.post("/square/{n}")
async def square(n: int, x_flyte_user: str = Header()) -> dict:
    await asyncio.sleep(0.2)
    return {"square": n * n, "user": x_flyte_user, "version": VERSION}
