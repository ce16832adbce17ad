"""Replay inside a task's process: it records the task's calls, and gives a relaunch what the first launch saw.

See docs/decisions/0031-replay.md.
"""
