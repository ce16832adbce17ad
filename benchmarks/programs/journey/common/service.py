"""Serves what the pipeline has stored."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import model
from fastapi import FastAPI
from flyte.app import Parameter, RunOutput, get_parameter
from flyte.app.extras import FastAPIAppEnvironment
from image import app_image

REVISION = 1


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    app.state.answer = model.load(get_parameter("stored"))
    yield


app = FastAPI(lifespan=lifespan)
env = FastAPIAppEnvironment(
    name="service",
    app=app,
    image=app_image,
    parameters=[Parameter(name="stored", value=RunOutput(type="file", run_name="first"))],
    requires_auth=False,
)


@app.get("/")
def answer(query: str) -> str:
    return f"{REVISION}: {app.state.answer(query)}"
