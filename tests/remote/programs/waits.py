"""A script that starts runs and waits for them. Its arguments are a configuration and the name of a case."""

import asyncio
import sys

import flyte

env = flyte.TaskEnvironment("waits", resources=flyte.Resources(cpu="100m"))


@env.task
async def divide(x: int, by: int = 1) -> float:
    print(f"dividing {x}")
    return x / by


@env.task
async def main(by: int = 1) -> float:
    return await divide(6, by)


@env.task
async def misspelt() -> float:
    return await divide(6, bye=2)


@env.task
async def delegate() -> float:
    run = await flyte.run.aio(divide, x=7)
    await run.wait.aio()
    return (await run.outputs.aio())[0]


@env.task
async def endless() -> None:
    print("still here")
    await asyncio.sleep(600)


def failure():
    run = flyte.run(main, by=0)
    print("returned", run.wait(), run.phase == "failed")


def quiet():
    run = flyte.run(main)
    print("begin", file=sys.stderr)
    run.wait(quiet=True)
    print("end", file=sys.stderr)


def together():
    async def both():
        runs = [await flyte.run.aio(main, by=by) for by in (2, 0)]
        await asyncio.gather(*(run.wait.aio() for run in runs))
        print(*(run.phase == "succeeded" for run in runs))

    asyncio.run(both())


def arguments():
    local = flyte.with_runcontext(mode="local")
    for start in (
        lambda: flyte.run(main, bye=2),
        lambda: flyte.run(divide, 6, x=3),
        lambda: local.run(misspelt),
    ):
        try:
            start()
        except Exception as error:
            print("refused:", error)
    run = flyte.run(misspelt)
    run.wait()
    print("refused:", run.details().action_details.error_info.message.splitlines()[0])


def nested():
    flyte.run(delegate).wait()


def interrupted():
    run = flyte.run(endless)
    try:
        run.wait()
    except KeyboardInterrupt:
        print("detached from a run that is", "done" if flyte.remote.Run.get(run.name).done() else "running")
        run.abort()


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    globals()[sys.argv[2]]()
