"""A first workflow on a cluster. Its requests are small, so that a parent and its children fit on one node."""

import flyte

env = flyte.TaskEnvironment(name="fanout", resources=flyte.Resources(cpu=("100m", 1), memory="400Mi"))


@env.task
def square(x: int) -> int:
    return x * x


@env.task
def main(n: int = 3) -> list[int]:
    squares = list(flyte.map(square, range(n)))
    print(f"squares of the first {n} numbers: {squares}")
    return squares
