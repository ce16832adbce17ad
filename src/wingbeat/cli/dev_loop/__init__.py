"""The parts of `wingbeat dev`. `loop.py` decides when to run, and forks a process that executes `round.py`.

Only that process loads the user's code and talks to the server.
"""
