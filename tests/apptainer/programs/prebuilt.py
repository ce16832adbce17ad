"""Tasks in the images of tests/support/apptainer.py. `REGISTRY` is its address."""

import asyncio
import os
import signal
import time
from pathlib import Path

import flyte
from flyte.extras import ContainerTask
from flyte.io import File

MODE = {name: os.environ.get(name, "") for name in ("REGISTRY", "SIF")}
REGISTRY, SMALL = MODE["REGISTRY"], flyte.Resources(cpu="100m", memory="100Mi")
SECRETS = [flyte.Secret("word", as_env_var="WORD"), flyte.Secret("word", mount=Path("/etc/flyte/secrets"))]


def container(name, image, script="", **options):
    options = {"command": ["sh", "-c", f"({script}) > /var/outputs/said"] if script else []} | options
    return ContainerTask(name=name, image=image, outputs={"said": str}, resources=SMALL, **options)


entered = container("entered", f"{REGISTRY}/entry:1", arguments=["{{.inputs.n}}", "$HOME `id`"], inputs={"n": int})
of_file = container("of_file", MODE["SIF"] or "/none.sif", "echo $PWD $OF_IMAGE; cat baked.py")
FAILING = [
    container("missing", f"{REGISTRY}/missing:1", "true"),
    container("relative", "images/tool.sif", "true"),
    container("no_file", "/nowhere/tool.sif", "true"),
    container("exits", f"{REGISTRY}/shell:1", "true", command=["sh", "-c", "exit 3"]),
]
containers = [flyte.TaskEnvironment.from_task(task.name, task) for task in (entered, of_file, *FAILING)]
inside = flyte.TaskEnvironment(
    "inside",
    image=flyte.Image.from_base(f"{REGISTRY}/flyte:1"),
    env_vars=MODE | {"REPLACED": "new", "EMPTY": ""},
    secrets=SECRETS,
)
driver = flyte.TaskEnvironment("driver", env_vars=MODE, depends_on=[*containers, inside])


@driver.task
async def many(count: int) -> list[str]:
    return await asyncio.gather(*(entered(n=n) for n in range(count)))


@driver.task
async def failures() -> list[str]:
    errors = await asyncio.gather(*(task() for task in FAILING), return_exceptions=True)
    return [f"{error.code}: {error}" for error in errors]


@driver.task
async def doubles(file: File) -> str:
    return Path(await file.download()).read_text() * 2


@inside.task
async def surroundings(host_file: str) -> dict[str, str]:
    import baked

    for path in (Path("large"), Path.home() / "large", Path("/tmp/large")):
        path.write_bytes(bytes(70 << 20))  # More than Apptainer's own tmpfs holds.
    Path("text").write_text("ab")
    return {name: os.environ.get(name, "unset") for name in ("OF_IMAGE", "REPLACED", "EMPTY", "HOME")} | {
        "folder": str(Path.cwd()),
        "module": baked.WORD,
        "model": (Path.home() / "model").read_text(),
        "host": str(Path(host_file).exists()),
        "secrets": str([os.environ["WORD"][::-1], Path("/etc/flyte/secrets/word").read_text()[::-1]]),
        "child": await doubles(await File.from_local("text")),
    }


@inside.task
async def waits() -> None:
    def leave(*_):
        print("got SIGTERM", flush=True)
        os._exit(0)

    signal.signal(signal.SIGTERM, leave)
    print("waiting", flush=True)
    time.sleep(300)
