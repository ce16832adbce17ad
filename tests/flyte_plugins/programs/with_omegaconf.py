import flyte
from omegaconf import DictConfig, ListConfig, OmegaConf

from images import image

env = flyte.TaskEnvironment("omegaconf", image=image("settings"))


@env.task
async def halve(config: DictConfig) -> ListConfig:
    return OmegaConf.create([config.start / 2**step for step in range(config.steps)])


@env.task
async def main() -> list[float]:
    return list(await halve(OmegaConf.create({"eggs": 8, "start": "${eggs}", "steps": 3})))
