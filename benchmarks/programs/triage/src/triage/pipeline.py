"""Trains a model that assigns support tickets to teams."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

import flyte
import pandas as pd
import yaml
from flyte.io import File

from triage import embedding, model, page, tables

env = flyte.TaskEnvironment("triage")


@dataclass
class Trial:
    c: float
    loss: float


@env.task
async def ingest() -> pd.DataFrame:
    return tables.read_exports()


@env.task
async def clean(raw: pd.DataFrame) -> pd.DataFrame:
    return tables.usable(raw)


@env.task
async def profile(tickets: pd.DataFrame) -> dict[str, int]:
    return {"rows": len(tickets), "teams": int(tickets.team.nunique())}


@env.task
async def embed(tickets: pd.DataFrame) -> File:
    embedding.write_vectors(tickets, "vectors.npz")
    return await File.from_local("vectors.npz")


@env.task
async def trial(vectors: File, c: float) -> Trial:
    return Trial(c, model.held_out_loss(await vectors.download(), c))


@env.task
async def fit(vectors: File, c: float) -> tuple[File, float]:
    loss = model.train(await vectors.download(), c, "model.joblib")
    return await File.from_local("model.joblib"), loss


@env.task
async def report(title: str, stats: dict[str, int], trials: list[Trial], loss: float) -> str:
    return page.render(title, stats, [(each.c, each.loss) for each in trials], loss)


@env.task
async def main() -> str:
    config = yaml.safe_load((Path(__file__).parent / "config.yaml").read_text())
    tickets = await clean(await ingest())
    stats = await profile(tickets)
    vectors = await embed(tickets)
    trials = await asyncio.gather(*(trial(vectors, c) for c in config["sweep"]))
    _, loss = await fit(vectors, min(trials, key=lambda each: each.loss).c)
    return await report(config["title"], stats, list(trials), loss)
