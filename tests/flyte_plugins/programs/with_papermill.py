import flyte
from flyteplugins.papermill import NotebookTask

from images import image

env = flyte.TaskEnvironment("papermill", image=image("notebooks"), include=["clutch.ipynb"])
notebook = NotebookTask(
    name="clutch",
    notebook_path="clutch.ipynb",
    task_environment=env,
    inputs={"nests": int},
    outputs={"eggs": int},
    output_notebooks=True,
)


@env.task
async def count_eggs(nests: int) -> int:
    return 4 * nests


@env.task
def main() -> tuple[int, bool]:
    eggs, _, executed = notebook(nests=3)
    with executed.open_sync("rb") as file:
        return eggs, b"12 eggs in 3 nests" in bytes(file.read())
