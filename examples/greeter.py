"""A FastAPI app with an HTML home page and a JSON greeting endpoint."""

from fastapi import FastAPI
from fastapi.responses import HTMLResponse
from flyte.app.extras import FastAPIAppEnvironment

app = FastAPI(title="Greeter")
env = FastAPIAppEnvironment(name="greeter", app=app, requires_auth=False)


@app.get("/", response_class=HTMLResponse)
async def page() -> str:
    return "<h1>Hello!</h1><p>Try <a href='greet/ada'>greet/ada</a>, or see <a href='docs'>the API</a>.</p>"


@app.get("/greet/{name}")
async def greet(name: str) -> dict[str, str]:
    return {"greeting": f"Hello, {name}!"}
