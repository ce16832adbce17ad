"""Time five wakes of the deployed app, and five fresh interpreters that load the model. Run `python measure.py`."""

import json
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import encoder
import flyte
from index import env, fetch


@env.task
async def fresh_interpreters(count: int) -> list[float]:
    """A task, because only the image has the libraries. `-E` leaves out the start-up hooks of tasks."""
    model = await (await fetch(encoder.MODEL, [encoder.WEIGHTS, encoder.TOKENIZER])).download()
    return [fresh_interpreter(model) for _ in range(count)]


def fresh_interpreter(model: str) -> float:
    program = (
        "import os, sys; sys.path.append(sys.argv[1]); import fastapi, uvicorn, encoder;"
        "encoder.load(sys.argv[2])('retry'); os._exit(0)"
    )
    begin = time.monotonic()
    subprocess.run([sys.executable, "-E", "-c", program, Path(encoder.__file__).parent, model], check=True)
    return time.monotonic() - begin


def wake() -> float:
    while True:
        apps = json.loads(subprocess.check_output(["wingbeat", "apps", "-o", "json"]))
        (app,) = (each for each in apps if each["app"]["name"] == "search")
        if app["state"] == "idle":
            break
        if app["state"] in ("stopped", "failed"):
            sys.exit("The app is not serving. Run: wingbeat apps start search")
        time.sleep(3)
    begin = time.monotonic()
    with urllib.request.urlopen(f"{app['url']}/search?q=retry") as response:
        assert json.load(response)
    return time.monotonic() - begin


def report(what: str, seconds: list[float]) -> None:
    print(f"{what}: {statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")


if __name__ == "__main__":
    flyte.init_from_config()
    wakes = [wake() for _ in range(5)]
    run = flyte.run(fresh_interpreters, count=5)
    run.wait(quiet=True)
    report("From zero replicas to the first answer", wakes)
    report("A fresh interpreter", run.outputs()[0])
