import flyte

env = flyte.TaskEnvironment("purged", image=flyte.Image.from_debian_base().with_pip_packages("humanize"))


@env.task
async def main() -> list[str]:
    import humanize

    return [humanize.intword(10**6), humanize.naturalsize(3000), humanize.ordinal(2)]
