"""The app of the contract's cases. The variable APP of the deploying shell chooses its settings."""

import json
import os

import flyte
import flyte.app

CHOSEN = json.loads(os.environ["APP"])

env = flyte.app.AppEnvironment(
    name=CHOSEN["name"],
    image=flyte.Image.from_base(CHOSEN["image"]) if "image" in CHOSEN else "auto",
    requires_auth=CHOSEN.get("requires_auth", True),
    args="python plain_server.py",
    include=["plain_server.py"],
    resources=flyte.Resources(cpu="100m", memory="400Mi"),
    secrets=[flyte.Secret(CHOSEN["secret"], as_env_var="SECRET")] if "secret" in CHOSEN else None,
    scaling=flyte.app.Scaling(
        replicas=tuple(CHOSEN["replicas"]), metric=flyte.app.Scaling.Concurrency(4), scaledown_after=CHOSEN.get("idle")
    ),
    timeouts=flyte.app.Timeouts(request=CHOSEN.get("timeout")),
    env_vars={"APP": os.environ["APP"], "VERSION": str(CHOSEN["version"]), **CHOSEN.get("env", {})},
)
