"""A trigger and an app that are given the stored file $STORED when they are deployed."""

import os
from pathlib import Path

import flyte
import flyte.app
from flyte.io import File

stored = File.from_existing_remote(os.environ.get("STORED", "/unset"))
env = flyte.TaskEnvironment("deployed")
on_ready = flyte.Trigger("ready", flyte.OnArtifact("ready"), inputs={"file": stored})


@env.task(triggers=on_ready)
async def triggered(file: File) -> str:
    return Path(await file.download()).read_text()


app = flyte.app.AppEnvironment(
    "reader",
    args=["python", "-m", "http.server", "8080", "--directory", "/tmp/served"],
    parameters=[flyte.app.Parameter(name="file", value=stored, mount="/tmp/served/")],
    requires_auth=False,
)
