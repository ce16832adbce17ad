"""The images of the examples."""

import flyte


def plugins(*names: str) -> list[str]:
    return [f"flyteplugins-{name}=={flyte.version()}" for name in names]


PACKAGES = {
    "tables": [*plugins("huggingface", "jsonl", "lance", "pandera", "polars"), "pandera[pandas]"],
    "settings": plugins("hydra", "omegaconf"),
    # Later versions of dbt's parser have no wheel.
    "dbt": [*plugins("dbt"), "dbt-core>=1.12", "dbt-core-experimental-parser==2.0.0a4", "dbt-duckdb"],
    "notebooks": plugins("papermill"),
    "hitl": plugins("hitl"),
    "tracking": plugins("mlflow", "otel", "trackio", "wandb"),
    "agents": [
        *plugins("agents-deepagents", "agents-langchain", "agents-langgraph", "agents-openai", "agents-pydantic-ai"),
        "langchain-openai",
    ],
}


def image(name: str) -> flyte.Image:
    return flyte.Image.from_debian_base().with_pip_packages(*PACKAGES[name])
