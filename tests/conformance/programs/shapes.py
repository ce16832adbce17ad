"""Cached tasks whose inputs differ only in how they are nested."""

import uuid

import flyte

env = flyte.TaskEnvironment("shapes")


@env.task(cache="auto")
async def rows(table: list[list[int]]) -> str:
    return f"{[len(row) for row in table]} {uuid.uuid4().hex}"


@env.task
async def main() -> list[str]:
    return [await rows(table) for table in ([[1], [2, 3]], [[1, 2], [3]], [[1], [2, 3]])]
