"""The SDK's apps that call the API as their caller, and two that use its middleware themselves."""

import asyncio
import contextlib

import flyte
import flyte.remote
from fastapi import FastAPI, Request
from flyte.ai.chat import AgentChatAppEnvironment
from flyte.ai.mcp import FlyteMCPAppEnvironment
from flyte.app.extras import FastAPIAppEnvironment, FastAPIPassthroughAuthMiddleware, FlyteWebhookAppEnvironment

image = flyte.Image.from_debian_base()
env = flyte.TaskEnvironment("agents")


@env.task
def reply(message: str) -> str:
    return f"{message.upper()} {flyte.ctx().action.run_name}"


class Agent:
    def run(self, message, history): ...

    def tool_descriptions(self):
        return []


@contextlib.asynccontextmanager
async def lifespan(app):
    await flyte.init_passthrough.aio(project=flyte.current_project(), domain=flyte.current_domain())
    yield


app = FastAPI(lifespan=lifespan)
app.add_middleware(FastAPIPassthroughAuthMiddleware)


@app.get("/")
async def whoami(request: Request, pool: bool = False):
    try:
        if pool:
            await asyncio.get_running_loop().run_in_executor(None, flyte.remote.User.get)
        return {"user": (await flyte.remote.User.get.aio()).subject(), "sent": request.headers.get("authorization")}
    except Exception as error:
        return {"error": str(error)}


tools = FlyteMCPAppEnvironment(name="tools", image=image, tool_groups=["task", "run"])
hook = FlyteWebhookAppEnvironment(name="hook", image=image)
chat = AgentChatAppEnvironment(name="chat", agent=Agent(), passthrough_auth=True, task_entrypoint=reply)
own = FastAPIAppEnvironment(name="own", app=app, env_vars={"WINGBEAT_ACT_AS_CALLER": "1"})
unguarded = FastAPIAppEnvironment(name="unguarded", app=app, requires_auth=False)
