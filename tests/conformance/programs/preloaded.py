import flyte
import jmespath
import numpy as np

env = flyte.TaskEnvironment("preloaded")


@env.task
def main() -> int:
    return jmespath.search("[-1]", np.arange(3).tolist())
