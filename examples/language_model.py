"""Store a language model once, serve it with llama.cpp, and call it from a task. See docs/apps/models.md."""

import pathlib
import urllib.request

import flyte
import httpx
from flyte.app import RunOutput
from flyte.io import Dir
from flyteplugins.llamacpp import LlamaCppAppEnvironment

REPOSITORY = "https://huggingface.co/HuggingFaceTB/SmolLM2-360M-Instruct-GGUF"

image = flyte.Image.from_debian_base().with_pip_packages("flyteplugins-llamacpp")
env = flyte.TaskEnvironment("llm", image=image)
model = LlamaCppAppEnvironment(
    name="model",
    image=image,
    model_id="small",
    model_path=RunOutput(type="directory", task_name="llm.fetch"),
)


@env.task(cache="auto")
def fetch(url: str = f"{REPOSITORY}/resolve/main/smollm2-360m-instruct-q8_0.gguf") -> Dir:
    pathlib.Path("weights").mkdir()
    urllib.request.urlretrieve(url, "weights/model.gguf")
    return Dir.from_local_sync("weights")


@env.task
def ask(question: str) -> str:
    request = {"messages": [{"role": "user", "content": question}], "max_tokens": 64}
    response = httpx.post(f"{model.endpoint}/v1/chat/completions", json=request, timeout=300)
    answer: str = response.raise_for_status().json()["choices"][0]["message"]["content"]
    print(answer)
    return answer
