import flyte

image = flyte.Image.from_debian_base(name="ledger").with_env_vars({"LEDGER": "1"})
env = flyte.TaskEnvironment("imaged", image=image)


@env.task
async def export() -> int:
    return 1


broken = flyte.TaskEnvironment("broken", image=image.with_commands(["exit 1"]))


@broken.task
async def never() -> int:
    return 1
