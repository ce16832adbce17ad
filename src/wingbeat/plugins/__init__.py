"""Plugins do the work of actions: the protocol, and one folder for each kind."""

from wingbeat._aliases import forward_attributes
from wingbeat.plugins.protocol import UNCHARGED, PermanentPluginError, Plugin, Transition
from wingbeat.plugins.registry import PluginRegistry

__all__ = ["UNCHARGED", "InTurn", "PermanentPluginError", "Plugin", "PluginRegistry", "Transition"]

forward_attributes(__name__)
