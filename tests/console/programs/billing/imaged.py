import flyte

image = flyte.Image.from_debian_base(name="ledger").with_env_vars({"LEDGER": "1"})
env = flyte.TaskEnvironment("imaged", image=image)


@env.task
async def export() -> int:
    return 1
