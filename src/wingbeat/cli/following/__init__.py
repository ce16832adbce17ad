"""Follows a run in the terminal, for `run`, `watch` and `why`.

`follower.py` keeps `tree.py` current. `plain.py` or `live.py` shows it; `ending.py` the result.
"""
