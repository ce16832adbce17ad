import flyte
from flyte.app.extras import FlyteWebhookAppEnvironment

IMAGE = flyte.Image.from_base("dev.local/apps:1")  # APP_IMAGE of ../images.py
small = flyte.Resources(cpu=("50m", 1), memory=("400Mi", "3Gi"))
app = FlyteWebhookAppEnvironment(name="hook", image=IMAGE, resources=small)
env = flyte.TaskEnvironment("jobs", image=IMAGE, resources=small)


@env.task
def double(n: int = 21) -> int:
    return 2 * n
