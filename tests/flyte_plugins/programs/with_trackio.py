import flyte
from flyteplugins.trackio import get_trackio_run, trackio_init
from trackio.sqlite_storage import SQLiteStorage

from images import image

env = flyte.TaskEnvironment("trackio", image=image("tracking"))


@trackio_init(project="survey", name="first")
def fit() -> None:
    get_trackio_run().log({"loss": 0.25})


@env.task
def main() -> list[float]:
    fit()
    return [entry["loss"] for entry in SQLiteStorage.get_logs("survey", "first")]
