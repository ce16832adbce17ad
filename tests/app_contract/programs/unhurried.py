"""An app whose server has no SIGTERM handler, and which can call other apps by service discovery."""

import json
import os

import flyte
import flyte.app

CHOSEN = json.loads(os.environ["APP"])

env = flyte.app.AppEnvironment(
    name=CHOSEN["name"],
    args="python unhurried_server.py",
    include=["unhurried_server.py"],
    resources=flyte.Resources(cpu="100m", memory="400Mi"),
    scaling=flyte.app.Scaling(replicas=(1, 1)),
    env_vars={"APP": os.environ["APP"]},
)
