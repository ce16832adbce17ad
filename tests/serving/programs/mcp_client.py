"""`mcp_client.py URL [KEY]` starts jobs.double, and prints the tool's result."""

import asyncio
import sys

import httpx
from mcp import ClientSession
from mcp.client.streamable_http import streamable_http_client


async def main(url, key=""):
    http = httpx.AsyncClient(headers={"Authorization": f"Bearer {key}"} if key else {}, timeout=120)
    async with streamable_http_client(url, http_client=http) as (read, write, _), ClientSession(read, write) as session:
        await session.initialize()
        task = {"project": "default", "domain": "development", "name": "jobs.double", "inputs": {"n": 4}}
        print((await session.call_tool("run_task", task)).content[0].text)


asyncio.run(main(*sys.argv[1:]))
