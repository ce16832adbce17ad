"""A client of the API. `api.py CONFIG page [TOKEN]` prints a page of runs, and `api.py CONFIG limits` refusals."""

import asyncio
import json
import sys

import flyte
from connectrpc.errors import ConnectError
from flyte._initialize import get_client
from flyteidl2.common.identifier_pb2 import ProjectIdentifier
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest, ListRunsRequest

PROJECT = ProjectIdentifier(organization="local", name="default", domain="development")


async def page(token=""):
    request = ListRunsRequest(project_id=PROJECT, request={"limit": 2, "token": token})
    response = await get_client().run_service.list_runs(request)
    return [run.action.id.run.name for run in response.runs], response.token


async def limits():
    runs, nested = get_client().run_service, CreateRunRequest(project_id=PROJECT)
    literal = nested.inputs.literals.add(name="x").value
    for _ in range(60):
        literal = literal.collection.literals.add()
    calls = {
        "size": runs.list_runs(ListRunsRequest(project_id=PROJECT, request={"token": "x" * 2**21})),
        "nesting": runs.create_run(nested),
        "headers": runs.list_runs(ListRunsRequest(project_id=PROJECT), headers={"x-large": "x" * 70_000}),
        "afterwards": page(),
    }
    return {name: await refusal(call) for name, call in calls.items()}


async def refusal(call):
    try:
        await call
    except ConnectError as error:
        return f"{error.code.value}: {error.message}"


async def main(config, operation, *arguments):
    await flyte.init_from_config.aio(config)
    print(json.dumps(await {"page": page, "limits": limits}[operation](*arguments)))


asyncio.run(main(*sys.argv[1:]))
