"""Runs ordinary tasks as background jobs. Workflows import `task.py`, and the server loads `plugin.py`."""
