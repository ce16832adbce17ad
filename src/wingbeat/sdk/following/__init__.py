"""Shows a run to a person: for `wingbeat run`, `dev`, `watch` and `why`, and for `run.wait()` in the client plugin.

`follower.py` keeps `tree.py` current from a `source.py`. `plain.py` or `live.py` shows it. `ending.py` has the text of
the result, and `reuse.py` that of a recovery. Like the plugin, this package imports only what the SDK depends on.
"""
