"""Reusable environments on one machine: long-lived worker processes that each run many actions."""

from wingbeat.plugins.reusable.plugin import ReusablePlugin

__all__ = ["ReusablePlugin"]
