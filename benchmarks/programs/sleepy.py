"""A FastAPI app that scales to zero soon after each request."""

import fastapi
from flyte.app import Scaling
from flyte.app.extras import FastAPIAppEnvironment

api = fastapi.FastAPI()
app = FastAPIAppEnvironment(name="sleepy", app=api, scaling=Scaling(replicas=(0, 1), scaledown_after=1))


@api.get("/")
async def hello() -> str:
    return "hello"
