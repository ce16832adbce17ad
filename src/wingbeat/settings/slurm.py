"""The settings for Slurm, and the defaults that it changes. The server checks the job options when it starts."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field
from pydantic_settings import NoDecode

from wingbeat.common.text import refuse_lookalikes
from wingbeat.settings.field_types import Port, Resolved, Seconds, checked, matching

JOB_RECORDS = "slurm/launches/*.json"
"""In the data folder: one file for each job that the server tracks."""
TEXTS = ("slurm_options", "slurm_interruptible", "slurm_setup")
"""Settings that consist of lines, which may also be given as a list."""
TABLES = ("slurm_queues", "slurm_gpus")
"""Settings with such lines for each name."""
_LOGIN_NODE_BUDGET = {"cpus": 2, "memory": "4GiB", "gpus": 0, "auto_preload": False, "apps_workers": 1}


def parse_table(entries: Iterable[str]) -> dict[str, str]:
    """Job options by name. Raises ValueError."""
    table = {}
    for entry in entries:
        name, equals, options = (part.strip() for part in entry.partition("="))
        if not equals or not name or re.search(r"(^|[\s:])-\S|^-|#SBATCH", name):
            raise ValueError(f"{entry[:100]!r} is not NAME=OPTIONS, as in `cpu=--partition=main --time=1:00:00`")
        refuse_lookalikes(name, repr(name[:100]))
        if name in table:
            raise ValueError(f"{name!r} appears twice; remove one")
        table[name] = options
    return table


def _entries(value: Any) -> Any:
    """Options may contain commas, so a variable separates its entries with semicolons or newlines. A line of options
    or a comment continues the entry above it."""
    if not isinstance(value, str):
        return value
    return tuple(filter(None, map(str.strip, re.split(r";|\n(?!\s*[-#])", value))))


Table = Annotated[tuple[str, ...], NoDecode, BeforeValidator(_entries), checked(parse_table)]
Address = Annotated[str, matching(r"[-.A-Za-z0-9]*", "expected a host name or IPv4 address, without scheme and port")]


class SlurmFields:
    slurm_folder: Resolved | None = Field(
        None,
        description="Folder that all nodes share, for task data, images and job files. Setting it enables Slurm and "
        "authentication.",
    )
    slurm_queues: Table = Field(
        (), description="Queues whose tasks run as jobs, with their sbatch options: NAME=OPTIONS. Repeatable."
    )
    slurm_default_queue: str = Field("", description="Queue for every task that requests resources and names none.")
    slurm_options: str = Field(
        "",
        description="sbatch options or `#SBATCH` lines for all jobs. An empty value, as in `--mem=`, omits an option.",
    )
    slurm_gpus: Table = Field(
        (), description="sbatch options by GPU type, as in `A100=--gres=gpu:a100:{gpus}`. Repeatable."
    )
    slurm_interruptible: str = Field("", description="sbatch options for interruptible tasks, such as a partition.")
    slurm_setup: str = Field("", description="Commands that each job runs first, in a login shell.")
    slurm_address: Address = Field("", description="This machine's name or address for the nodes. Default: its name.")
    slurm_port: Port = Field(0, description="Port to which jobs report. 0: the previous or a free one.")
    slurm_poll_interval: Seconds = Field(30.0, ge=1, description="Interval between calls of squeue while jobs exist.")
    slurm_max_jobs: int = Field(1000, ge=1, description="Pending and running jobs, not counting waiting parents.")
    slurm_quotas: Literal["on", "off"] = Field("on", description="Whether `quotas` apply to jobs.")
    slurm_connect_timeout: Seconds = Field(
        120.0, ge=1, description="How long a new job tries to reach the server before it exits."
    )


def slurm_defaults(folder: Any) -> dict[str, Any]:
    """Other users share a login node, and the nodes must reach the server and its storage."""
    storage = Path(str(folder)).expanduser().resolve() / "storage"
    return {"auth": True, "host": "0.0.0.0", "isolation": "host", "storage": str(storage), **_LOGIN_NODE_BUDGET}
