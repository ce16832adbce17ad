"""Slurm as a compute back end of `wingbeat up`. See docs/decisions/0032-slurm.md.

This file imports nothing, because the supervisor in `node/` starts once per job.

`plugins.py` runs the plugins of one machine on a second `Machine`. A job is a pure state machine, `lifecycle.py`, whose
instructions `table.py` performs. The other parts only report `events.py`:

1. `site.py` turns the task and its queue into sbatch options, and `table.py` queues the launch in a budget of its own,
   with the server's pauses and waits.
2. `submitter.py` stores a job name and submits equal launches as an array. What Slurm refuses goes back into the
   budget, where `submit_limits.py` keeps the site's limits as capacities.
3. The supervisor in `node/` connects to `listener.py`, claims the launch, and reports its log, usage and exit. A job
   with several nodes has one on each, and `node/coordinator.py` speaks for them.
4. `poller.py` reads squeue for pending reasons and for jobs that ended without a report. `causes.py` finds out why, and
   `holds.py` applies pauses to pending jobs.

`errors.py` classifies the failures of Slurm's commands, and `reasons.py` the reasons of pending jobs. `broken_nodes.py`
keeps relaunches off failing nodes. `environment.py` states what scripts, functions and containers get from the site. An
app's replica is a launch too, which `server/local/slurm_apps.py` places.
"""
