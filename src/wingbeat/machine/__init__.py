"""This computer: zygotes, sessions, limits, the budget of CPU, memory and GPU, log files. For tasks and apps alike."""

from wingbeat._aliases import forward_attributes
from wingbeat.logs import LogLine
from wingbeat.logs.files import (
    append_note,
    follow_log,
    log_files,
    read_log,
    remove_log,
    tail_log,
    write_output,
)
from wingbeat.machine.budget import Budget, BudgetSettings, Queue, size
from wingbeat.machine.local import LocalMachine
from wingbeat.machine.processes import DATA_VARIABLE, TOKEN_VARIABLE
from wingbeat.machine.protocol import (
    APP_TOKEN,
    SCRIPT,
    SECRETS_FOLDER,
    SHARED,
    LaunchError,
    LaunchSpec,
    Machine,
    ProcessState,
    ProcessStatus,
    impossible,
)
from wingbeat.machine.turns import Turn, Turns

__all__ = [
    "APP_TOKEN",
    "DATA_VARIABLE",
    "SCRIPT",
    "SECRETS_FOLDER",
    "SHARED",
    "TOKEN_VARIABLE",
    "Budget",
    "BudgetSettings",
    "LaunchError",
    "LaunchSpec",
    "LocalMachine",
    "LogLine",
    "Machine",
    "ProcessState",
    "ProcessStatus",
    "Queue",
    "Turn",
    "Turns",
    "append_note",
    "follow_log",
    "impossible",
    "log_files",
    "read_log",
    "remove_log",
    "size",
    "tail_log",
    "write_output",
]


forward_attributes(__name__)
