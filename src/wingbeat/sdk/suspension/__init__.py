"""Suspension inside a task's process: it ends the process while the task only waits, and checks the replay."""
