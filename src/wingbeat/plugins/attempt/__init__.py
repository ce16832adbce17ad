"""The contract for running an attempt: what it receives, and what its end means. Every back end uses it."""

from wingbeat.plugins.attempt.outcome import Exit
from wingbeat.plugins.attempt.service import Attempts, Job

__all__ = ["Attempts", "Exit", "Job"]
