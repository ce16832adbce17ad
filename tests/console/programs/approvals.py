"""Tasks for the tests of repeated and conflicting operations."""

import datetime as dt

import flyte

env = flyte.TaskEnvironment("approvals", resources=flyte.Resources(cpu="100m", memory="128Mi"))
yearly = flyte.Trigger("end-of-the-year", flyte.Cron("0 6 31 12 *", timezone="America/Argentina/Buenos_Aires"))
MARKDOWN = """# Release
Ship **v2** with `--fast`?
See [the notes](https://example.com/notes) & [this](javascript:alert(1)).

- one <img src=x onerror=alert(1)>
- ![chart](https://example.com/chart.png)
"""


@env.task(triggers=yearly)
async def close_the_books_of_the_year(rate: int = 0) -> float:
    return 1 / rate


async def ask(**options) -> bool:
    return await (await flyte.new_condition.aio("approve", data_type=bool, **options)).wait.aio()


@env.task
async def release() -> bool:
    return await ask(prompt="Ship it?\nIt has **2** changes.")


@env.task
async def hurried() -> bool:
    return await ask(prompt=MARKDOWN, prompt_type="markdown", timeout=dt.timedelta(seconds=1))
