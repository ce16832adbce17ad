"""A fan-out of batch jobs: flyte create secret salt --value SOMETHING; wingbeat run workflow.py main"""

import asyncio
import hashlib
import os

import flyte
from wingbeat_batch.task import Batch

env = flyte.TaskEnvironment("digests", plugin_config=Batch(), secrets=[flyte.Secret("salt", as_env_var="SALT")])


@env.task
async def digest(word: str) -> str:
    print(f"hashing {word} with {os.environ['SALT']}")  # The log shows *** for the secret.
    if not word:
        raise ValueError("there is nothing to hash")
    return hashlib.sha256((os.environ["SALT"] + word).encode()).hexdigest()[:8]


@env.task
async def main(words: str = "oak,elm,ash") -> list[str]:
    return await asyncio.gather(*map(digest, words.split(",")))
