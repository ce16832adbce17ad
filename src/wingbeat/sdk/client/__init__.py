"""The plugin for Flyte clients. `plugin.py` is its entry point. The server shares `protocol.py` and `uris.py`."""
