"""Raw containers and shell tasks: any command, with files for inputs and outputs."""

import pathlib
import tempfile

import flyte
from flyte.extras import ContainerTask
from flyte.io import Dir, File

IMAGE = "localhost/wingbeat-tiny:latest"

count = ContainerTask(
    name="count",
    image=IMAGE,
    command=[
        "sh",
        "-c",
        "echo counting {{.inputs.word}} >&2; grep -c {{.inputs.word}} /var/inputs/text > /var/outputs/found; "
        "cat /var/inputs/numbers/1 > /var/outputs/second; cp /var/inputs/text /var/outputs/copy.txt; "
        "mkdir /var/outputs/folder; echo deep > /var/outputs/folder/file; cat /var/inputs/inputs.json >&2; "
        "sleep 1",  # containerd 1.6 can drop the output of a container that exits at once.
    ],
    inputs={"word": str, "text": File, "numbers": list[int]},
    outputs={"found": int, "second": float, "copy": File, "folder": Dir},
)
complains = ContainerTask(
    name="complains", image=IMAGE, command=["sh", "-c", "echo no more seeds > /var/outputs/_ERROR; exit 1"]
)
forgets = ContainerTask(name="forgets", image=IMAGE, command=["true"], outputs={"egg": str})
breaks = ContainerTask(name="breaks", image=IMAGE, command=["sh", "-c", "echo cracked; exit 7"])
writes = ContainerTask(
    name="writes",
    image=IMAGE,
    command=["sh", "-c", "(echo x > /etc/wingbeat-was-here) 2>/dev/null; echo done > /var/outputs/said"],
    outputs={"said": str},
)
deaf = ContainerTask(name="deaf", image=IMAGE, command=["sleep", "1000"])
inner = flyte.TaskEnvironment.from_task("inner", count, complains, forgets, breaks, writes, deaf)
env = flyte.TaskEnvironment("contained", depends_on=[inner])


@env.task
async def main() -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder) / "text.txt"
        path.write_text("owl\nwren\nowl and wren\n")
        text = await File.from_local(str(path))
        found, second, copy, deep = await count(word="owl", text=text, numbers=[4, 5])
        async with copy.open("rb") as file:
            lines = bytes(await file.read()).decode().count("\n")
        inside = pathlib.Path(await deep.download()) / "file"
        return [str(found), str(second), str(lines), inside.read_text().strip()]


@env.task
async def failing() -> list[str]:
    said = []
    for task in (complains, forgets, breaks):
        try:
            await task()
            said.append("nothing")
        except Exception as error:
            said.append(f"{getattr(error, 'code', type(error).__name__)}: {error}")
    return said


@env.task
async def tame() -> str:
    return str(await writes())


@env.task
async def waiting() -> None:
    """For a command that does not hear when it is asked to end."""
    await deaf()
