import flyte
import pandas as pd
import pandera.pandas as pa
from pandera.typing.pandas import DataFrame

from images import image

env = flyte.TaskEnvironment("pandera", image=image("tables"))


class Weights(pa.DataFrameModel):
    grams: int = pa.Field(gt=0)


@env.task(report=True)
async def weigh(grams: list[int]) -> DataFrame[Weights]:
    return pd.DataFrame({"grams": grams})


@env.task
async def main() -> tuple[int, str]:
    total = int((await weigh([9, 12]))["grams"].sum())
    try:
        await weigh([9, -4])
    except flyte.errors.RuntimeUserError as error:
        return total, str(error)
    return total, ""
