"""Builds Python environments from image specifications without containers, and stores them."""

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
