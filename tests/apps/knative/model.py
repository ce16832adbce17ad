"""A model of Knative Serving and of the Kubernetes controllers below it, for one Service, behind a fake API client.

Each controller acts in a step of its own, which the test chooses, so conditions and watches lag behind the pods. What a
pod does is the first word of its container's arguments, one of `KINDS`.
"""

import copy
import itertools
import json
from functools import partial

import msgspec

from wingbeat.apps.knative.objects import GROUP, INITIAL, LEAST, OWNER
from wingbeat.kubernetes import ApiError

KINDS = ("good", "crashing", "hanging", "large")
STATE, REVISION, GENERATION = (f"{GROUP}/{name}" for name in ("routingState", "revision", "configurationGeneration"))
GRACE_SECONDS = 300
REPLICA_SET = {"kind": "ReplicaSet", "uid": "replicas"}


def condition(type, status, reason="", message=""):
    return {"type": type, "status": status, "reason": reason, "message": message}


def ready_of(revision):
    return revision["status"]["conditions"][0]


class Cluster:
    def __init__(self):
        self.service = None
        self.revisions, self.pods = {}, {}
        self.events = {"services": [], "revisions": [], "pods": []}
        """For each watch, what it has yet to deliver: an object, and whether it is gone."""
        self.answered = set()
        """The revisions of which a pod has been ready."""
        self.broken = set()
        """Arguments of containers that now crash, whatever their kind."""
        self.pods_made = 0
        self.drained = []
        """Pods that the garbage collector deleted. The kubelet runs their pre-stop hook with its long grace period."""
        self.route = []
        self._route_condition = condition("RoutesReady", "Unknown")
        self._routed_spec = None
        self._template, self._generation = None, 0
        self._latest_created = self._latest_ready = ""
        self._woken, self._given_up = set(), set()
        self._numbers = itertools.count(1)

    # -- the API server ----------------------------------------------------------------------------------------------

    async def request(self, method, path, *, query=None, body=None, **_):
        kind, _, name = path.partition("/namespaces/")[2].partition("/")[2].partition("/")
        body = json.loads(json.dumps(body))
        if (query or {}).get("dryRun") or kind == "secrets":
            return b"{}"
        if method == "GET" and not name:
            return json.dumps({"items": [self.service] if kind == "services" and self.service else []}).encode()
        found = {"services": {name: self.service}, "revisions": self.revisions, "pods": self.pods}[kind].get(name)
        if found is None and method != "POST":
            raise ApiError(404, "NotFound", f"{kind} {name} not found")
        if method in ("POST", "PUT"):
            found = self._write_service(body)
        elif method == "PATCH" and kind == "pods":
            owners = found["metadata"]["ownerReferences"]
            owners += [each for each in body["metadata"]["ownerReferences"] if each not in owners]
            self._changed(kind, found)
        elif method == "PATCH":
            for part, changes in body["metadata"].items():
                merged = found["metadata"].get(part, {}) | changes
                found["metadata"][part] = {key: value for key, value in merged.items() if value is not None}
            self._changed(kind, found)
        elif method == "DELETE" and kind == "pods":
            self._terminate(found, body["gracePeriodSeconds"])
        elif method == "DELETE":
            self._changed(kind, self.revisions.pop(name), gone=True)
        return json.dumps(found).encode()

    def _write_service(self, body):
        old = self.service or {"metadata": {"generation": 0}, "spec": None, "status": {}}
        generation = old["metadata"]["generation"] + (old["spec"] != body["spec"])
        self.service = {**body, "status": old["status"]}
        self.service["metadata"] |= {"uid": "service", "generation": generation}
        self._changed("services", self.service)
        return self.service

    def _changed(self, kind, body, *, gone=False):
        body["metadata"]["resourceVersion"] = str(next(self._numbers))
        self.events[kind].append((msgspec.json.encode(body), gone))

    def _terminate(self, pod, seconds):
        about = pod["metadata"]
        about["deletionTimestamp"] = "2027-01-01T00:00:00Z"
        about["deletionGracePeriodSeconds"] = min(seconds, about.get("deletionGracePeriodSeconds", seconds))
        self._changed("pods", pod)

    # -- what happens from outside -----------------------------------------------------------------------------------

    def call(self):
        """A request from inside the cluster, which needs no public address."""
        self._woken |= {each["revisionName"] for each in self.route if each["percent"]}

    def crash(self):
        """The running apps end, and cannot start any more."""
        for pod in self.live():
            if self.is_ready(pod):
                self.broken.add(tuple(pod["spec"]["containers"][0]["args"]))

    def live(self, revision=None):
        found = [pod for pod in self.pods.values() if "deletionTimestamp" not in pod["metadata"]]
        return [pod for pod in found if revision in (None, pod["metadata"]["labels"][REVISION])]

    @staticmethod
    def is_ready(pod):
        containers = pod["status"].get("containerStatuses")
        return bool(containers) and all(each["ready"] for each in containers)

    # -- the controllers ---------------------------------------------------------------------------------------------

    def steps(self):
        """What could happen next. None is left when the cluster is at rest."""
        if self.service is None:
            return []
        found = [self._configure(), self._choose_latest(), self._update_route(), self._report()]
        for revision in self.revisions.values():
            found += [self._scale(revision), self._judge(revision), self._label(revision)]
        found += map(self._run, self.pods.values())
        return [step for step in found if step]

    def _configure(self):
        def observe():
            self._template, self._generation = copy.deepcopy(self.service["spec"]["template"]), self._generation + 1

        def create():
            about = copy.deepcopy(self._template.get("metadata", {}))
            own = {OWNER: self.service["metadata"]["name"], GENERATION: str(self._generation), STATE: "pending"}
            about |= {"name": name, "labels": about.get("labels", {}) | own}
            about.setdefault("annotations", {})
            status = {"conditions": [condition("Ready", "Unknown", "Deploying")]}
            self.revisions[name] = {"metadata": about, "spec": self._template["spec"], "status": status}
            self._latest_created = name
            self.answered.discard(name)
            self._changed("revisions", self.revisions[name])

        name = f"{self.service['metadata']['name']}-{self._generation:05d}"
        if self._template != self.service["spec"]["template"]:
            return observe
        return create if name not in self.revisions else None

    def _choose_latest(self):
        since = self._latest_ready if self._latest_ready in self.revisions else ""
        ready = [name for name, each in self.revisions.items() if ready_of(each)["status"] == "True" and name > since]
        return partial(setattr, self, "_latest_ready", max(ready)) if ready else None

    def _targets(self):
        return self.service["spec"].get("traffic") or [{"percent": 100}]

    def _update_route(self):
        wanted = [{"revisionName": self._latest_ready} | each for each in self._targets()]
        found = [self.revisions.get(each["revisionName"]) for each in wanted]
        states = {ready_of(each)["status"] if each else "False" for each in found}
        state = "True" if states == {"True"} else "False" if "False" in states else "Unknown"
        said = condition("RoutesReady", state, "" if state == "True" else "RevisionMissing")
        route = wanted if state == "True" else self.route

        def update():
            self.route, self._route_condition, self._routed_spec = route, said, copy.deepcopy(self._targets())

        return (
            update if (route, said, self._targets()) != (self.route, self._route_condition, self._routed_spec) else None
        )

    def _report(self):
        configured = self._template == self.service["spec"]["template"] and self._latest_created.endswith(
            f"{self._generation:05d}"
        )
        if not configured:
            return None
        routed = self._routed_spec == self._targets()
        status = {
            "observedGeneration": self.service["metadata"]["generation"],
            "conditions": [self._route_condition if routed else condition("RoutesReady", "Unknown", "OutOfDate")],
            "latestCreatedRevisionName": self._latest_created,
            "latestReadyRevisionName": self._latest_ready,
            "traffic": self.route,
        }
        return self._setting("services", self.service, "status", status)

    def _setting(self, kind, body, part, value):
        def write():
            body[part] = copy.deepcopy(value)
            self._changed(kind, body)

        return write if body[part] != value else None

    def _label(self, revision):
        about = revision["metadata"]
        named = {each.get("revisionName", self._latest_created) for each in (*self._targets(), *self.route)}
        state = "active" if about["name"] in named else "pending" if about["labels"][STATE] == "pending" else "reserve"
        return self._setting("revisions", revision, "metadata", about | {"labels": about["labels"] | {STATE: state}})

    def _scale(self, revision):
        about, name = revision["metadata"], revision["metadata"]["name"]
        notes, pods = about["annotations"], self.live(name)
        reachable = about["labels"][STATE] != "reserve"
        wanted = reachable and (notes.get(LEAST, "0") != "0" or name in self._woken)
        wanted |= name not in self.answered and notes.get(INITIAL) != "0"
        restarts = [each["restartCount"] for pod in pods for each in pod["status"].get("containerStatuses", ())[:1]]
        if name in self.answered and ready_of(revision)["status"] == "False" and max(restarts, default=0) >= 3:
            return lambda: (self._given_up.add(name), self._terminate(pods[0], GRACE_SECONDS))
        wanted &= name not in self._given_up and revision["spec"].get("serviceAccountName", "default") == "default"
        current = [pod for pod in pods if pod["metadata"]["annotations"] == notes]
        if wanted and not current:
            return partial(self._make_pod, revision)
        # A Deployment keeps an outdated pod until its successor is ready.
        spare = [pod for pod in pods if not wanted or (pod not in current and any(map(self.is_ready, current)))]
        return partial(self._terminate, spare[0], GRACE_SECONDS) if spare else None

    def _make_pod(self, revision):
        about = revision["metadata"]
        name = f"{about['name']}-{next(self._numbers)}"
        own = {"name": name, "labels": about["labels"] | {REVISION: about["name"]}, "annotations": about["annotations"]}
        own["ownerReferences"] = [REPLICA_SET]
        self.pods[name] = copy.deepcopy({"metadata": own, "spec": revision["spec"], "status": {"phase": "Pending"}})
        self.pods_made += 1
        self._changed("pods", self.pods[name])

    def _collect(self, pod):
        """Its ReplicaSet is gone. With another owner, it only loses the reference."""
        if pod["metadata"]["ownerReferences"] == [REPLICA_SET]:
            self.drained.append(pod["metadata"]["name"])
            self._terminate(pod, GRACE_SECONDS)
        else:
            pod["metadata"]["ownerReferences"].remove(REPLICA_SET)
            self._changed("pods", pod)

    def _run(self, pod):
        about, arguments = pod["metadata"], pod["spec"]["containers"][0]["args"]
        if "deletionTimestamp" in about:
            return lambda: self._changed("pods", self.pods.pop(about["name"]), gone=True)
        if about["labels"][REVISION] not in self.revisions:
            return partial(self._collect, pod) if REPLICA_SET in about["ownerReferences"] else None
        kind = "crashing" if tuple(arguments) in self.broken else arguments[0]
        if kind == "large":
            waits = {"phase": "Pending", "conditions": [condition("PodScheduled", "False", "Unschedulable", "no room")]}
            return self._setting("pods", pod, "status", waits)
        own = {"name": "app", "ready": True, "restartCount": 0, "state": {"running": {}}}
        if kind == "crashing" and (before := pod["status"].get("containerStatuses")):
            own = dict(before[0])
            if "running" in own["state"]:
                own |= {"ready": False, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}
                own["lastState"] = {"terminated": {"exitCode": 1, "message": "it cannot start"}}
            elif own["restartCount"] < 3:
                own |= {"ready": True, "state": {"running": {}}, "restartCount": own["restartCount"] + 1}
        proxy = {"name": "queue-proxy", "ready": kind == "good", "state": {"running": {}}}
        write = self._setting("pods", pod, "status", {"phase": "Running", "containerStatuses": [own, proxy]})

        def run():
            write()
            if kind == "good":
                self.answered.add(about["labels"][REVISION])

        return write and run

    def _judge(self, revision):
        name, pods = revision["metadata"]["name"], self.live(revision["metadata"]["name"])
        crashed = any("lastState" in each for pod in pods for each in pod["status"].get("containerStatuses", ()))
        said = ready_of(revision)
        if revision["spec"].get("serviceAccountName", "default") != "default":
            said = condition("Ready", "False", "FailedCreate", "serviceaccount not found")
        elif any(map(self.is_ready, pods)):
            said = condition("Ready", "True")
        elif crashed:
            said = condition("Ready", "False", "ExitCode1", "Container failed with: it cannot start")
        elif any(pod["status"].get("conditions") for pod in pods):
            said = condition("Ready", "False", "Unschedulable", "no room")
        elif not pods and (name in self.answered or revision["metadata"]["annotations"].get(INITIAL) == "0"):
            said = condition("Ready", "True")  # Also after crashes, once it has been scaled to zero.
        return self._setting("revisions", revision, "status", {"conditions": [said]})
