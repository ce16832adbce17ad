"""An app that needs a login and scales to zero."""

from datetime import UTC, datetime

import fastapi
from flyte.app import Scaling
from flyte.app.extras import FastAPIAppEnvironment

api = fastapi.FastAPI()
app = FastAPIAppEnvironment(name="calendar", app=api, scaling=Scaling(replicas=(0, 1), scaledown_after=2))


@api.get("/")
async def today(x_flyte_user: str = fastapi.Header()) -> str:
    return f"{x_flyte_user} on {datetime.now(UTC):%F}"
