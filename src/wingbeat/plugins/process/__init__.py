"""Tasks as processes on this machine."""

from wingbeat.plugins.attempt.outcome import CRASHES, Outcome, read_error_document
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.common.secrets import Secrets, placement, secret_files, secrets_of, usable
from wingbeat.plugins.common.traceback import SEARCHED_LINES, last_traceback
from wingbeat.plugins.process.places import OnePlace, Pending, Place, Places
from wingbeat.plugins.process.plugin import ProcessPlugin
from wingbeat.plugins.process.specs import ProcessSettings

__all__ = [
    "CRASHES",
    "SEARCHED_LINES",
    "OnePlace",
    "Outcome",
    "Pending",
    "Place",
    "Places",
    "ProcessPlugin",
    "ProcessSettings",
    "Secrets",
    "last_traceback",
    "parse_quantity",
    "placement",
    "read_error_document",
    "secret_files",
    "secrets_of",
    "usable",
]
