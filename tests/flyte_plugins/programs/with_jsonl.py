import flyte
from flyteplugins.jsonl import JsonlDir, JsonlFile

from images import image

env = flyte.TaskEnvironment("jsonl", image=image("tables"))


@env.task
async def shards() -> JsonlDir:
    folder = JsonlDir.new_remote("rings")
    async with folder.writer(max_records_per_shard=4) as writer:
        for number in range(10):
            await writer.write({"ring": number})
    return folder


@env.task
def odd(folder: JsonlDir) -> JsonlFile:
    file = JsonlFile.new_remote("odd.jsonl.zst")
    with file.writer_sync() as writer:
        for record in folder.iter_records_sync():
            if record["ring"] % 2:
                writer.write(record)
    return file


@env.task
async def main() -> tuple[int, list[int]]:
    folder = await shards()
    file = await odd.aio(folder)
    return len(await folder.list_files()), [record["ring"] async for record in file.iter_records()]
