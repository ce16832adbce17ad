"""Three models that each need the GPU, and tasks that do too."""

import os
from pathlib import Path

import flyte
from flyte.app import RunOutput
from flyte.io import Dir
from flyteplugins.llamacpp import LlamaCppAppEnvironment
from make_model import make_model

gpu = flyte.Resources(gpu=1)
env = flyte.TaskEnvironment("birds", resources=gpu)
warm = flyte.TaskEnvironment("warm", resources=gpu, reusable=flyte.ReusePolicy(replicas=1, idle_ttl=3600))


def options(name):
    model = RunOutput(type="directory", run_name=name)
    common = {"image": flyte.Image.from_debian_base(), "resources": gpu, "extra_args": "--threads 1"}
    return {"name": name, "model_id": "bird", "model_path": model, **common}


wren = LlamaCppAppEnvironment(**options("wren"))
lark = LlamaCppAppEnvironment(**options("lark"))
kite = LlamaCppAppEnvironment(**options("kite"))


@env.task
def train(word: str, layers: int = 1, width: int = 64) -> Dir:
    Path("model").mkdir()
    make_model("model/weights.gguf", word, layers, width)
    return Dir.from_local_sync("model")


@warm.task
async def worker() -> int:
    return os.getpid()
