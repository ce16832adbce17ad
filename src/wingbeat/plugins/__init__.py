"""Plugins run the attempts of actions. This package has the protocol, and a subpackage for each built-in plugin."""

from wingbeat.plugins.base import BasePlugin
from wingbeat.plugins.protocol import UNCHARGED, PermanentPluginError, Plugin, Transition
from wingbeat.plugins.registry import PluginRegistry

__all__ = ["UNCHARGED", "BasePlugin", "InTurn", "PermanentPluginError", "Plugin", "PluginRegistry", "Transition"]
