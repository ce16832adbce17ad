"""Search the pages that the latest run of index.py has embedded."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

import encoder
from fastapi import FastAPI, Query
from flyte.app import Parameter, RunOutput, Scaling, get_parameter
from flyte.app.extras import FastAPIAppEnvironment


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    import numpy as np

    app.state.encode = encoder.load(get_parameter("model"))
    with np.load(get_parameter("index")) as index:
        app.state.vectors, app.state.passages = index["vectors"], json.loads(index["passages"].item())
    yield


app = FastAPI(title="Search", lifespan=lifespan)
env = FastAPIAppEnvironment(
    name="search",
    app=app,
    image=encoder.image,
    parameters=[
        Parameter(name="model", value=RunOutput(type="directory", task_name="search.main", getter=(0,))),
        Parameter(name="index", value=RunOutput(type="file", task_name="search.main", getter=(1,))),
    ],
    scaling=Scaling(replicas=(0, 1), scaledown_after=15),
    requires_auth=False,
)


@app.get("/search")
def search(q: Annotated[str, Query(min_length=1)], limit: Annotated[int, Query(ge=1, le=20)] = 3) -> list[dict]:
    """The paragraphs that are closest in meaning to `q`, by cosine similarity."""
    scores = app.state.vectors @ app.state.encode(q)
    return [app.state.passages[i] | {"score": round(float(scores[i]), 2)} for i in (-scores).argsort()[:limit]]
