"""Image builds under `serve`: a pod runs Buildah and pushes to a registry. See docs/kubernetes/images.md.

The plugin creates the pod from the chart's PodTemplate. It is a pod and not a Job, because the engine already retries,
times out and archives logs.
"""
