"""A sensor that waits for a file. Workflows import `task.py`, and the server loads `plugin.py`."""
