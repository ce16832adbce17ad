"""The code that runs inside a Slurm job. It starts once per job, so it keeps its imports to a minimum."""
