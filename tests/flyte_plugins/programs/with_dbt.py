import flyte
from flyteplugins.dbt import DbtTask

from images import image

env = flyte.TaskEnvironment("dbt", image=image("dbt"), include=["warehouse"])
dbt = DbtTask(name="dbt", task_environment=env, project_dir="warehouse", profiles_dir="warehouse", report=True)


@env.task
async def main() -> dict[str, str]:
    return {node.name: node.status for node in await dbt.aio("build")}
