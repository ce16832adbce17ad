import os

import flyte.app

env = flyte.app.AppEnvironment(
    name="web",
    command="python -u -m http.server --bind 127.0.0.1 8080",
    requires_auth=False,
    env_vars={"EDITION": os.environ.get("EDITION", "1")},
)
