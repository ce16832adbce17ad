"""Serve the newest model that train.py has published."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import joblib
from fastapi import FastAPI
from flyte.app import ArtifactValue, Parameter, get_parameter
from flyte.app.extras import FastAPIAppEnvironment
from pydantic import BaseModel, FiniteFloat


class Wine(BaseModel):
    alcohol: FiniteFloat
    flavanoids: FiniteFloat
    color_intensity: FiniteFloat
    proline: FiniteFloat


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # Loading at start-up keeps a revision with a broken model from receiving traffic.
    app.state.trained = joblib.load(get_parameter("model"))
    yield


app = FastAPI(title="Wine classifier", lifespan=lifespan)
env = FastAPIAppEnvironment(
    name="wine",
    app=app,
    parameters=[Parameter(name="model", value=ArtifactValue(name="wine-model"))],
    requires_auth=False,
)


@app.post("/predict")
def predict(wine: Wine) -> dict[str, int]:
    trained = app.state.trained
    row = [getattr(wine, name) for name in trained["features"]]
    return {"cultivar": int(trained["model"].predict([row])[0])}
