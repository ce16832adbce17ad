import threading

import flyte

env = flyte.TaskEnvironment("jobs")


@env.task
def double(n: int) -> int:
    return 2 * n


@env.task
def main(n: int = 21) -> int:
    return double(n)


@env.task
def linger() -> None:
    double(1)
    threading.Event().wait()
