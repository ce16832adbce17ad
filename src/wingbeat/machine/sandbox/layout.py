"""What every sandbox looks like from inside."""

from __future__ import annotations

USER, USER_ID = "flyte", 65532
HOME = "/home/flyte"
"""Also the working directory, as in the SDK's images."""
TMP = "/tmp"
CACHES = "/var/cache/wingbeat"
"""Download caches, shared within a project."""
PRIVATE = "/run/wingbeat/private"
"""Backs a launch's private folders other than HOME and TMP, and holds its socket."""
SOCKET = "worker.sock"
SYSTEM = ("/usr", "/etc", "/sys", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/nix/store", "/gnu/store")
"""The host's programs, libraries and configuration, which are visible read-only."""
OWN = (HOME, TMP, "/dev")
"""Each launch mounts its own folder over these."""
IN_MEMORY = ("/dev", "/dev/shm")
"""Each launch has a tmpfs at these, of the size of its memory limit."""
MEMORY_FULL = "memory-full"
"""A file in a launch's folder on the host: one of `IN_MEMORY` was full when the launch ended."""
DEVICES = ("null", "zero", "full", "random", "urandom", "tty")


def is_below(path: str, folder: str) -> bool:
    """Also true for the folder itself."""
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")
