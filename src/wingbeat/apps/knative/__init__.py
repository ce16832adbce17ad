"""Apps on Kubernetes, as Knative Services. Needs `wingbeat[kubernetes]`.

The pure function `plan` in `lifecycle.py` turns the wanted revisions and the observed objects into the next writes and
the status. The reconciler applies an app again for as long as its plan has writes. Kourier sends public requests to
`gateway.py`. `projects.py` gives each project its own namespace.
"""
