"""What a build may use. Specifications come from whoever can reach the server, and their code runs on this computer."""

from __future__ import annotations

import msgspec

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Sizes in bytes, times in seconds."""

    spec_bytes: int = 8 * MIB
    layers: int = 128
    """Docker's own images have at most 127."""
    text: int = 64 * KIB
    """Of one value in a specification: a command, a path, a variable, a requirement."""
    packed_context: int = 2 * GIB
    context_bytes: int = 8 * GIB
    """Unpacked."""
    context_entries: int = 200_000
    build_seconds: float = 1800.0
    """Of a whole build; its steps get what is left of it."""
    environment_bytes: int = 20 * GIB
    """Of one environment, hard links counted."""
    output_bytes: int = 16 * MIB
    """Of what one step prints. What comes after is read and dropped, and the step goes on."""
    output_flood: int = 1 * GIB
    """A step that prints more than this is ended."""
    processes: int = 512
    """In the sandbox of a command."""


DEFAULTS = Limits()
