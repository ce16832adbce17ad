"""Which measurement matters most? `rank` has a bug on purpose, which docs/start/tutorial.md fixes."""

import asyncio

import flyte
import numpy as np
from sklearn.datasets import load_wine
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import cross_val_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

env = flyte.TaskEnvironment(name="features", resources=flyte.Resources(cpu=1))


@env.task
async def score(feature: str) -> float:
    """The accuracy of a model that sees only this feature."""
    wine = load_wine()
    x = wine.data[:, [wine.feature_names.index(feature)]]
    accuracy = np.mean(cross_val_score(make_pipeline(StandardScaler(), LogisticRegression()), x, wine.target))
    print(f"{feature} alone: {accuracy:.2f}")
    return round(float(accuracy), 2)


@env.task
async def rank(features: list[str], scores: list[float]) -> str:
    return features[scores.argmax()]


@env.task
async def main() -> str:
    features = ["alcohol", "ash", "flavanoids", "hue", "proline"]
    return await rank(features, await asyncio.gather(*map(score, features)))
