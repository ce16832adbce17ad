"""Installs what tests/serving needs into the tool cache, and prints the folders to put on PATH."""

from __future__ import annotations

import os
import sys
from importlib.metadata import version
from pathlib import Path

from tool_cache import NOT_RUN, CannotBuild, conda_program, virtual_environment


def environment() -> Path:
    """The locked SDK with its extras and the llama.cpp plugin, and without Wingbeat. Raises CannotBuild."""
    sdk = version("flyte")
    packages = [f"flyte[mcp,tui]=={sdk}", f"flyteplugins-llamacpp=={sdk}", "fastapi", "aiohttp", "gguf"]
    return virtual_environment("serving", packages)


def llama_server() -> Path:
    return conda_program("llama.cpp=*=cpu*", "llama-server")


def code_server() -> Path:
    return conda_program("code-server", "code-server")


if __name__ == "__main__":
    try:
        print(environment() / "bin", llama_server().parent, code_server().parent, sep=os.pathsep)
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
