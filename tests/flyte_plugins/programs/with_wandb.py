import flyte
from flyteplugins.wandb import get_wandb_run, wandb_init

from images import image

env = flyte.TaskEnvironment("wandb", image=image("tracking"), env_vars={"WANDB_ERROR_REPORTING": "false"})


@wandb_init(project="survey", entity="birds", mode="offline")
@env.task
async def main() -> tuple[str, float]:
    run = get_wandb_run()
    run.log({"loss": 0.25})
    return run.id, run.summary["loss"]
