"""Trains a classifier on a table, and stores it for the app."""

import importlib
import pickle
import tempfile
from pathlib import Path

import flyte
from flyte.io import File
from image import image

REVISION = 1

env = flyte.TaskEnvironment(name="pipeline", image=image)


@env.task
async def main(added: str = "json") -> tuple[File, str]:
    import duckdb
    import polars
    from matplotlib.figure import Figure
    from sklearn.datasets import load_iris
    from sklearn.linear_model import LogisticRegression

    importlib.import_module(added)
    iris = load_iris(as_frame=True)
    table = polars.from_pandas(iris.frame).to_arrow()
    counts = duckdb.from_arrow(table).aggregate("target, count(*) AS flowers").df()
    assert list(counts["flowers"]) == [50, 50, 50]

    folder = Path(tempfile.mkdtemp())
    figure = Figure()
    figure.subplots().bar(counts["target"], counts["flowers"])
    figure.savefig(folder / "counts.png")

    model = LogisticRegression(max_iter=500).fit(iris.data.to_numpy(), iris.target_names[iris.target])
    (folder / "model.pickle").write_bytes(pickle.dumps(model))
    stored = await File.from_local(folder / "model.pickle")
    return stored, f"{REVISION}: {model.predict([[6.9, 3.1, 6.0, 2.3]])[0]}"
