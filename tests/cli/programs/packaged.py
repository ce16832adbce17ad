import flyte

image = flyte.Image.from_debian_base()
env = flyte.TaskEnvironment("packaged", image=image)


@env.task
async def load() -> int:
    return 1


@env.task
async def probe() -> bool:
    try:
        import dotenv
    except ImportError:
        return False
    return bool(dotenv)


@env.task
async def report() -> str:
    import dotenv

    return dotenv.__name__


@env.task
async def main() -> str:
    return f"{await load()} {await probe()} {await report()}"
