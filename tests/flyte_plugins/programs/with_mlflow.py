import flyte
import mlflow
from flyteplugins.mlflow import Mlflow, get_mlflow_run, mlflow_config, mlflow_run

from images import image

env = flyte.TaskEnvironment("mlflow", image=image("tracking"))


@mlflow_run
@env.task(links=[Mlflow()])
async def fit() -> None:
    mlflow.log_metric("loss", 0.25)
    mlflow.log_text("wren", "best.txt")


@mlflow_run
@env.task
async def experiment() -> str:
    mlflow.log_param("depth", 3)
    await fit()
    return get_mlflow_run().info.run_id


@env.task
async def main(server: str) -> str:
    with mlflow_config(tracking_uri=server, experiment_name="survey", link_host=server):
        return await experiment()
