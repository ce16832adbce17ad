"""Rolling restarts on Knative. Pure.

Knative copies a revision's annotations into its Deployment's pod template, and that Deployment keeps every old pod
until a new one is ready. So changing `MARK` on the revisions replaces their pods, and leaves traffic splits alone.
"""

from __future__ import annotations

from collections.abc import Sequence

from wingbeat.apps.backend import ReplicaState, RestartStatus
from wingbeat.apps.knative import observed_status
from wingbeat.apps.knative.objects import Object
from wingbeat.plugins.pod import Pod

MARK = "wingbeat.knative.dev/restart"
"""On a revision and its pods: the id of the last restart. Knative updates or removes an annotation of an existing
Deployment only if its name contains `knative.dev/`."""
_CANNOT_START = ("ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError")


def marks(restart: int, service: Object, revisions: Sequence[Object], pods: Sequence[Pod]) -> dict[str, str]:
    """The new `MARK` of each revision that needs one, by name. Without a `restart`, one that failed is rolled back."""
    wanted = {}
    for revision in _in_use(service, revisions) if restart else revisions:
        current = revision.metadata.annotations.get(MARK, "")
        serving = {_mark(pod) for pod in observed_status.live_pods(revision, pods) if _is_ready(pod)}
        mark = str(restart) if restart else current if current in serving else max(serving, default=current)
        if mark != current:
            wanted[revision.metadata.name] = mark
    return wanted


def progress(restart: int, service: Object, revisions: Sequence[Object], pods: Sequence[Pod]) -> RestartStatus:
    done = True
    for revision in _in_use(service, revisions):
        own = observed_status.live_pods(revision, pods)
        new = [pod for pod in own if _mark(pod) == str(restart)]
        if len(new) == len(own) and (not own or any(map(_is_ready, new))):
            continue
        done = False
        problems = [_cannot_start(pod) for pod in new]
        problems.append(observed_status.refusal_or_deadline(revision))
        if problem := next(filter(None, problems), ""):
            return RestartStatus(id=restart, failure=problem)
    return RestartStatus(id=restart, done=done)


def _in_use(service: Object, revisions: Sequence[Object]) -> list[Object]:
    """Those that have a route, and the one that is about to."""
    names = {target.revision_name for target in service.status.traffic}
    newest = max(revisions, key=lambda each: each.generation, default=None)
    if newest is not None and newest.status.condition("Ready").status != "False":
        names.add(newest.metadata.name)
    return [each for each in revisions if each.metadata.name in names]


def _mark(pod: Pod) -> str:
    return pod.metadata.annotations.get(MARK, "")


def _is_ready(pod: Pod) -> bool:
    return observed_status.pod_state(pod)[0] is ReplicaState.ACTIVE


def _cannot_start(pod: Pod) -> str:
    if crash := observed_status.crash_loop(pod):
        return crash.message
    _, reason = observed_status.pod_state(pod)
    return reason if reason.startswith(_CANNOT_START) else ""
