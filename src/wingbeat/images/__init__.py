"""Builds Python environments from image specifications without containers, and stores them.

- `builder.py` builds an environment, step by step. Its files are hard links into `file_store.py`, and `compiler.py`
  adds their bytecode in the background.
- `intake.py` checks files as they enter the store, and `integrity.py` finds damage later.
- `pinning.py` makes a rebuild repeat the first build's versions.
- `environments.py` also builds the overlay for a task whose interpreter has another minor version of the SDK.
- `cluster/` builds images on Kubernetes.
"""

from wingbeat.images.containers import Containers
from wingbeat.images.environments import Environments
from wingbeat.images.jobs import BuildCommands
from wingbeat.images.ondemand import OnDemand
from wingbeat.images.recipe import secret_variable
from wingbeat.images.resolve import Here
from wingbeat.images.store import Environment, EnvironmentInfo, EnvironmentMissing, EnvironmentStore

__all__ = [
    "BuildCommands",
    "Containers",
    "Environment",
    "EnvironmentInfo",
    "EnvironmentMissing",
    "EnvironmentStore",
    "Environments",
    "Here",
    "OnDemand",
    "secret_variable",
]
