"""llama.cpp behind the ingress. The GPU is simulated, and each model's weights make it repeat its own name."""

import asyncio
import json
import random
import shutil
from pathlib import Path

import httpx
import psutil
import pytest
from tests.support.waiting import find

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
BIRDS = ("wren", "lark", "kite")


@pytest.fixture(scope="module")
def birds(laptop):
    for name in BIRDS:
        assert laptop.go("birds", "train", "--word", name, options=("--name", name))["phase"] == "SUCCEEDED"
        laptop.flyte("serve", "birds.py", name)
    return laptop


def model_servers(server):
    found = psutil.process_iter(["name", "cwd", "cmdline"])
    return [x for x in found if x.info["name"] == "llama-server" and str(server.data) in str(x.info["cwd"])]


async def stream(client, url, tokens):
    request = {"messages": [{"role": "user", "content": "Who?"}], "max_tokens": tokens, "stream": True}
    async with client.stream("POST", f"{url}/v1/chat/completions", json=request) as response:
        assert response.status_code == 200, await response.aread()
        *events, last = [line.removeprefix("data: ") async for line in response.aiter_lines() if line]
    assert last == "[DONE]"
    return "".join(json.loads(event)["choices"][0]["delta"].get("content") or "" for event in events).split()


async def test_three_models_share_one_gpu_for_300_interleaved_streams(birds):
    names, loaded = iter(random.Random(0).sample(BIRDS * 100, 300)), set()

    async def user(client):
        for name in names:
            assert await stream(client, birds.app(name), 24) == [name] * 24
            running = [each for each in model_servers(birds) if each.is_running()]
            assert len(running) <= 1
            loaded.update(running)

    async with httpx.AsyncClient(timeout=300) as client:
        await asyncio.gather(*(user(client) for _ in range(12)))
    assert len(loaded) > 10


async def test_a_replica_maps_the_stored_weights_and_an_idle_worker_gives_way(birds):
    (worker,) = birds.go("birds", "worker")["outputs"]
    assert psutil.pid_exists(worker) and not model_servers(birds)
    async with httpx.AsyncClient(timeout=300) as client:
        assert await stream(client, birds.app("wren"), 1) == ["wren"]
    assert not psutil.pid_exists(worker)
    stored = [str(path) for path in find(birds.data, "weights.gguf") if not path.is_symlink()]
    (server,) = model_servers(birds)
    assert len(stored) == 3 and {each.path for each in server.memory_maps()} & {*stored}


def test_a_traffic_split_that_needs_two_gpus_is_refused(birds):
    birds.wingbeat("apps", "traffic", "kite", "1=100")
    shutil.copytree(birds.programs, edited := birds.home / "edited")
    (edited / "birds.py").write_text((edited / "birds.py").read_text().replace("--threads 1", "--threads 2"))
    assert "would need 2 GPUs" in birds.flyte("serve", "birds.py", "kite", cwd=edited, check=False).flat
    birds.wingbeat("apps", "traffic", "kite", "latest")
    birds.flyte("serve", "birds.py", "kite", cwd=edited)
    assert "would need 2 GPUs" in birds.wingbeat("apps", "traffic", "kite", "1=50", check=False).flat


@pytest.mark.parametrize("kind", ["laptop", "shared"])
def test_the_example_explains_broken_weights_and_serves_good_ones(request, kind, tmp_path, web):
    server = request.getfixturevalue(kind)
    shutil.copy(Path(__file__).parents[2] / "examples" / "language_model.py", tmp_path)
    server.run(server.bin / "python", "make_model.py", web.folder / "good", "swift")
    (web.folder / "broken").write_text("<html>Not found</html>")

    def run(*args):
        return server.go("language_model", *args, cwd=tmp_path, timeout=280)["outputs"]

    run("fetch", "--url", f"{web.url}/broken")
    failed = server.flyte("serve", "language_model.py", "model", cwd=tmp_path, check=False)
    assert failed.code and "exited with code 1 before it responded on port 8080. Last lines of its log" in failed.flat
    assert "exited with code 1" in server.wingbeat("apps", "logs", "model").flat
    run("fetch", "--url", f"{web.url}/good")
    server.flyte("serve", "language_model.py", "model", cwd=tmp_path)
    assert run("ask", "--question", "Which bird?")[0].split() == ["swift"] * 64
    server.wingbeat("apps", "stop", "model")
