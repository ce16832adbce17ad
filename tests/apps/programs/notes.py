"""A protected app, a task that calls it, and an open page."""

import os
import urllib.error
import urllib.request

import flyte
from fastapi import FastAPI, Header
from fastapi.responses import HTMLResponse
from flyte.app.extras import FastAPIAppEnvironment

app = FastAPI()
env = FastAPIAppEnvironment(name="notes", app=app)
page = FastAPIAppEnvironment(name="page", app=app, requires_auth=False)
tasks = flyte.TaskEnvironment("reader")


@app.api_route("/", methods=["GET", "POST"])
def read(x_flyte_user: str = Header("nobody")):
    return {"user": x_flyte_user, "notes": "PRIVATE", "pid": os.getpid()}


@app.get("/page", response_class=HTMLResponse)
def show():
    return "<title>page</title>"


@app.get("/call")
def call(url: str = ""):
    return status_of(url or env.endpoint)


def status_of(url: str) -> int:
    try:
        return urllib.request.urlopen(url, timeout=20).status
    except urllib.error.HTTPError as error:
        return error.code


@tasks.task
def fetch(url: str = "") -> int:
    return status_of(url or env.endpoint)
