import flyte
import flyte.app

env = flyte.app.AppEnvironment(
    "notes",
    args=["python", "-m", "http.server", "8080"],
    scaling=flyte.app.Scaling(replicas=(1, 1)),
    secrets=flyte.Secret("password", as_env_var="PASSWORD"),
)
