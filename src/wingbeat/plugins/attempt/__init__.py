"""The contract for running an attempt: what it receives, and what its end means. Every back end uses it."""

from wingbeat.plugins.attempt.description import Attempt, describe
from wingbeat.plugins.attempt.outcome import Exit

__all__ = ["Attempt", "Exit", "describe"]
