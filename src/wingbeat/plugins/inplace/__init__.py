"""Sleep and echo tasks, which run inside the server without a process of their own."""

from wingbeat.plugins.inplace.echo import EchoPlugin
from wingbeat.plugins.inplace.sleep import SleepPlugin

__all__ = ["EchoPlugin", "SleepPlugin"]
