import flyte
from flyteplugins import otel

from images import image

otel.init(service_name="survey")
env = flyte.TaskEnvironment("otel", image=image("tracking"))


@flyte.trace
async def listen(minutes: int) -> int:
    return 2 * minutes


@env.task
async def visit(minutes: int) -> int:
    return await listen(minutes)


@env.task
async def main() -> int:
    return await visit(21)
