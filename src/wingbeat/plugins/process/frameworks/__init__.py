"""Dask, Ray, Spark and PyTorch tasks in their frameworks' single-machine modes. See docs/tasks/frameworks.md."""

from wingbeat.plugins.process.frameworks.jobs import DRIVER, TASK_TYPES, LocalJob, local_job

__all__ = ["DRIVER", "TASK_TYPES", "LocalJob", "local_job"]
