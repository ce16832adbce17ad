"""The Kubernetes back end of `wingbeat serve` and `wingbeat controller`.

- `serving.py` assembles both commands.
- `finalizers.py` removes the pod finalizers that the plugin missed, and `leftovers.py` deletes finished pods that a
  quota counts.
- `projects/` reconciles a namespace for each project, and routes each attempt to the plugins of its own.
- `diagnosis.py` has the routes of `wingbeat doctor`.
"""
