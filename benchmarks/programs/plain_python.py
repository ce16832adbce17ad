"""For each line of input, runs the project `triage` as it is then, without the SDK, and prints its result as JSON."""

import asyncio
import contextlib
import importlib
import json
import os
import sys
import tempfile
import types


class Environment:
    def __init__(self, *arguments, **options):
        pass

    def task(self, function=None, **options):
        return function or self.task


class File(str):
    @classmethod
    async def from_local(cls, path):
        return cls(path)

    async def download(self):
        return str(self)


def result():
    """None if the code is not valid."""
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), contextlib.redirect_stdout(sys.stderr):
        try:
            return asyncio.run(importlib.import_module("triage.pipeline").main())
        except SyntaxError:
            return None


sys.dont_write_bytecode = True
sys.breakpointhook = lambda: None
sys.modules["flyte"] = sys.modules["flyte.io"] = types.SimpleNamespace(TaskEnvironment=Environment, File=File)
for library in ("pandas", "sklearn.decomposition", "sklearn.feature_extraction.text", "sklearn.linear_model"):
    importlib.import_module(library)
for _ in sys.stdin:
    if not os.fork():
        print(json.dumps(result()), flush=True)
        os._exit(0)
    if os.wait()[1]:
        sys.exit(1)
