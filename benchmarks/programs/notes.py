"""An app with the SDK's default, `requires_auth=True`."""

from fastapi import FastAPI, Response
from flyte.app.extras import FastAPIAppEnvironment

app = FastAPI()
env = FastAPIAppEnvironment(name="notes", app=app)
LARGE = bytes(10**6)


@app.get("/")
async def read() -> dict[str, str]:
    return {"notes": "private"}


@app.get("/large")
async def large() -> Response:
    return Response(LARGE)
