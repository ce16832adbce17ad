"""Container tasks on one machine: any command, run by a container engine or by bubblewrap."""

from wingbeat.plugins.attempt.outcome import NO_OUTPUTS
from wingbeat.plugins.container.engines import INSTALL, client_variables, ending, works
from wingbeat.plugins.container.plugin import RUNNER, ContainerPlugin
from wingbeat.plugins.container.requests import data_config, data_request, with_inputs

__all__ = [
    "INSTALL",
    "NO_OUTPUTS",
    "RUNNER",
    "ContainerPlugin",
    "client_variables",
    "data_config",
    "data_request",
    "ending",
    "with_inputs",
    "works",
]
