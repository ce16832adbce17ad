import flyte
from omegaconf import DictConfig

from images import image

env = flyte.TaskEnvironment("hydra", image=image("settings"))


@env.task
async def main(cfg: DictConfig) -> int:
    return cfg.nests * cfg.schedule.visits
