"""Slurm as a compute back end of `wingbeat up`. See docs/decisions/0032-slurm.md.

This file imports nothing, because the supervisor in `node/` starts once per job.
"""
