import datasets
import flyte
from flyteplugins.huggingface.datasets import from_hf

from images import image

env = flyte.TaskEnvironment("huggingface", image=image("tables"))


@env.task
async def shout(songs: datasets.Dataset) -> datasets.Dataset:
    return songs.map(lambda row: {"song": row["song"].upper()})


@env.task
async def stream(songs: datasets.IterableDataset) -> list[str]:
    return [row["song"] for row in songs]


@env.task
async def main() -> list[str]:
    songs = await shout(from_hf("birds/songs", split="train"))
    return await stream(songs.to_iterable_dataset())
