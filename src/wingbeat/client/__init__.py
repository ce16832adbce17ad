"""The plugin for Flyte clients. It imports nothing of the server."""
