"""Runs tasks and apps as local processes: launches, zygotes and resource limits."""

from wingbeat._aliases import forward_attributes
from wingbeat.machine import zygote as zygote
from wingbeat.machine.budget import BudgetSettings as BudgetSettings
from wingbeat.machine.local import LocalMachine as LocalMachine
from wingbeat.machine.protocol import APP_TOKEN as APP_TOKEN
from wingbeat.machine.protocol import SCRIPT as SCRIPT
from wingbeat.machine.protocol import SECRETS_FOLDER as SECRETS_FOLDER
from wingbeat.machine.protocol import SHARED as SHARED
from wingbeat.machine.protocol import LaunchError as LaunchError
from wingbeat.machine.protocol import LaunchSpec as LaunchSpec
from wingbeat.machine.protocol import Machine as Machine
from wingbeat.machine.protocol import Mount as Mount
from wingbeat.machine.protocol import ProcessState as ProcessState
from wingbeat.machine.protocol import ProcessStatus as ProcessStatus
from wingbeat.machine.protocol import impossible as impossible
from wingbeat.machine.system.processes import DATA_VARIABLE as DATA_VARIABLE
from wingbeat.machine.system.processes import TOKEN_VARIABLE as TOKEN_VARIABLE

forward_attributes(__name__)
