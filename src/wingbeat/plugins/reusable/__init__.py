"""Reusable environments on one machine: long-lived worker processes that each run many actions."""

from wingbeat._aliases import forward_attributes
from wingbeat.plugins.reusable.plugin import ReusablePlugin

__all__ = ["ReusablePlugin"]

forward_attributes(__name__)
