"""The steps of the pipeline as commands for DVC. Each imports only what it needs."""

import json
import sys
from pathlib import Path

OUT = Path("out")


def load(name):
    return json.loads((OUT / f"{name}.json").read_text())


def store(name, value):
    (OUT / f"{name}.json").write_text(json.dumps(value))


def table(name):
    import pandas as pd

    return pd.read_parquet(OUT / f"{name}.parquet")


def config():
    import yaml

    return yaml.safe_load(Path("src/triage/config.yaml").read_text())


def ingest():
    from triage import tables

    tables.read_exports().to_parquet(OUT / "raw.parquet")


def clean():
    from triage import tables

    tables.usable(table("raw")).to_parquet(OUT / "tickets.parquet")


def profile():
    tickets = table("tickets")
    store("stats", {"rows": len(tickets), "teams": int(tickets.team.nunique())})


def embed():
    from triage import embedding

    embedding.write_vectors(table("tickets"), OUT / "vectors.npz")


def sweep():
    from triage import model

    store("scores", [[c, model.held_out_loss(OUT / "vectors.npz", c)] for c in config()["sweep"]])


def fit():
    from triage import model

    best, _ = min(load("scores"), key=lambda score: score[1])
    store("loss", model.train(OUT / "vectors.npz", best, OUT / "model.joblib"))


def report():
    from triage import page

    html = page.render(config()["title"], load("stats"), load("scores"), load("loss"))
    (OUT / "report.html").write_text(html)
    print(html)


OUT.mkdir(exist_ok=True)
globals()[sys.argv[1]]()
