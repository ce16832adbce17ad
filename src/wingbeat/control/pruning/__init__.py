"""Retention of runs, data, logs and uploads."""
