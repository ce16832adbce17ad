import flyte
from flyteplugins import hitl

from images import image

env = flyte.TaskEnvironment("hitl", image=image("hitl"), depends_on=[hitl.env])


@env.task
async def main() -> int:
    event = await hitl.new_event.aio("count", data_type=int, prompt="How many nests?", poll_interval_seconds=1)
    return 4 * await event.wait.aio()
