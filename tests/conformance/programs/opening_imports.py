import sys
from dataclasses import dataclass

import flyte
import pandas as pd

env = flyte.TaskEnvironment("opening")
loaded_early = []


@dataclass
class Settings:
    size: int = 1

    def __post_init__(self) -> None:
        loaded_early.append("joblib" in sys.modules)


@env.task
def fit(table: pd.DataFrame) -> int:
    from sklearn.linear_model import LinearRegression

    return round(LinearRegression().fit(table[["x"]], table["y"]).coef_[0])


@env.task
def configured(settings: list[Settings]) -> int:
    import joblib

    return joblib.effective_n_jobs(1) + sum(loaded_early)


@env.task
def main() -> list[int]:
    slopes = [fit(pd.DataFrame({"x": [0, 1], "y": [0, slope]})) for slope in (2, 3)]
    return slopes + [configured(settings) for settings in ([], [], [Settings()])]
