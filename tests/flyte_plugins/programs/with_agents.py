"""One agent with one tool, in each framework. `OPENAI_BASE_URL` names the model's server."""

import importlib

import flyte

from images import image

env = flyte.TaskEnvironment("agents", image=image("agents"))


@env.task
async def count_eggs(nests: int) -> int:
    """The number of eggs in that many nests."""
    return 4 * nests


def model(framework: str):
    if framework == "openai":
        from agents import set_default_openai_api

        set_default_openai_api("chat_completions")
        return "mock"
    if framework == "pydantic_ai":
        return "openai-chat:mock"
    from langchain_openai import ChatOpenAI

    return ChatOpenAI(model="mock")


@env.task(report=True)
async def main(framework: str) -> str:
    plugin = importlib.import_module(f"flyteplugins.agents.{framework}")
    return await plugin.run_agent("How many eggs?", tools=[plugin.tool(count_eggs)], model=model(framework))
