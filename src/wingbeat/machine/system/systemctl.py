"""Runs systemd's own programs."""

from __future__ import annotations

import os
import subprocess

TIMEOUT_SECONDS = 10.0


def output(*command: str) -> str | None:
    """None if it fails. The shell's variables may name no bus, or that of a desktop without systemd."""
    runtime = f"/run/user/{os.geteuid()}"
    env = os.environ | {"XDG_RUNTIME_DIR": runtime, "DBUS_SESSION_BUS_ADDRESS": f"unix:path={runtime}/bus"}
    try:
        done = subprocess.run(
            command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    return done.stdout.strip() if done.returncode == 0 else None


def show(unit: str, name: str, manager: str = "--user") -> str | None:
    """One property of a unit; None if its manager does not answer."""
    return output("systemctl", manager, "show", "-p", name, "--value", "--", unit)
