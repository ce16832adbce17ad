import flyte
from busy import stay
from flyteplugins.spark import Spark

env = flyte.TaskEnvironment("spark", plugin_config=Spark(hadoop_conf={"fs.s3a.secret.key": "correct-horse-battery"}))


@env.task
async def main() -> None:
    assert flyte.ctx().data["spark_session"].sparkContext.parallelize([1, 2]).sum() == 3
    stay()
