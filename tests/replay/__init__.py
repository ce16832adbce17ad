"""Relaunches of parent tasks, against a real server and the real SDK."""
