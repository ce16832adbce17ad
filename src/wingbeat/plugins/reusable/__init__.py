"""Reusable environments: many actions in warm processes."""

from wingbeat._aliases import forward_attributes
from wingbeat.plugins.reusable.plugin import ReusablePlugin

__all__ = ["ReusablePlugin"]

forward_attributes(__name__)
