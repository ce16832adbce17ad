"""A database, a storage and a Slurm folder each record the installation that owns them. `rule.py` has the rule."""
