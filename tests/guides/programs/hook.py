import flyte
from flyte.app.extras import FlyteWebhookAppEnvironment

small = flyte.Resources(cpu=("50m", 1), memory=("400Mi", "3Gi"))
app = FlyteWebhookAppEnvironment(name="hook", image=flyte.Image.from_debian_base(), resources=small)
env = flyte.TaskEnvironment("jobs", resources=small)


@env.task
def double(n: int = 21) -> int:
    return 2 * n
