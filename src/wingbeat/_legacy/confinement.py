"""`confine`, which the argument `confinement` of `LocalMachine` replaced."""

from __future__ import annotations

from typing import Any

from wingbeat.machine import LocalMachine
from wingbeat.server.config.settings import Settings
from wingbeat.server.local.confinement import confinement_of, credential_check
from wingbeat.server.local.folder import DataFolder


def confine(machine: LocalMachine, workloads: Any, settings: Settings, folder: DataFolder) -> None:
    workloads.checks["process"] = credential_check(machine)
    machine.confinement = confinement_of(workloads, settings, folder)
