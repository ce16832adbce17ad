"""The guide's installation as a back end of the contract suites, with the interface of tests/support's `Server`."""

import contextlib
import json
import os
import signal
import subprocess
import tarfile
from functools import partial

import yaml
from tests.compatibility.releases import LAST_RELEASE
from tests.kubernetes.image import PACKAGES, TINY, base_image
from tests.support.server import Server
from tests.support.waiting import until

from . import images, last_release
from .cluster import DEFAULT, Cluster
from .user import PATIENCE, User

SERVERS = "/api/v1/namespaces/wingbeat/pods?labelSelector=app%3Dwingbeat"
VALUES = {
    "nodeSelector": {"kubernetes.io/hostname": "node1"},
    "networkPolicy": {"clients": [{"ipBlock": {"cidr": "10.250.0.0/24"}}, {"ipBlock": {"cidr": "10.244.0.1/32"}}]},
}
"""The tests reach the Service from outside the cluster."""
PODS = {"default-cpus": "100m", "default-memory": "400Mi", "co-pilot": {"image": base_image.NAME, "cpu": "100m"}}
TEMPLATE = {"default-pod-template-name": "tests"}
ACTIVATED = ("FLYTE", "WINGBEAT_", "SSL_CERT_FILE")


class Installed(Server):
    """Two replicas on the first node. Tasks run on the second, and see the folder `shared` where it is here."""

    endpoint = "https://127.0.0.1:8090"

    def __init__(self, cluster, home, shared, namespace):
        super().__init__(home / "data", home / "client")
        self.shell, self.shared, self.namespace = cluster.shell, shared, namespace
        self.api, self.s3, self.nodes = cluster.api, cluster.s3, cluster.nodes
        self.node, self.restart_node = cluster.nodes[1], cluster.restart_second_node
        self.data.mkdir()
        (self.data / "flyte.yaml").symlink_to(self.shell.folder / "wingbeat-admin/config.yaml")
        self.env |= {name: value for name, value in self.shell.env.items() if name.startswith(ACTIVATED)}
        self.env |= self.s3.variables
        self._user = User(cluster)

    def _get(self, path):
        return json.loads(self.api.request("GET", path))

    def pods(self, run):
        """The names of a run's pods that have not finished."""
        pods = self._get(f"/api/v1/namespaces/{self.namespace}/pods?labelSelector=run%3D{run}")["items"]
        return [pod["metadata"]["name"] for pod in pods if pod["status"]["phase"] not in ("Succeeded", "Failed")]

    def log(self):
        return self.shell("kubectl logs -n wingbeat -l app=wingbeat --prefix --tail=30 || true")

    def load(self, name, layers):
        """Gives both nodes an image with the SDK's configuration."""
        archive = images.write_images(self.home / "image.tar", {name: (layers, images.SDK_CONFIGURATION)})
        for node in self.nodes:
            node.load(archive)
        archive.unlink()

    @contextlib.contextmanager
    def stopped(self, by=signal.SIGTERM):
        """No replica runs. For SIGKILL they are frozen first, so that they cannot react to their pods' deletion."""
        self.close()
        statuses = [pod["status"]["containerStatuses"][0] for pod in self._get(SERVERS)["items"]]
        killed = [each["containerID"].rpartition("/")[2] for each in statuses if by == signal.SIGKILL]
        self._signal(killed, "SIGSTOP")
        self.shell("kubectl scale -n wingbeat deployment/wingbeat --replicas=0")
        self._signal(killed, "SIGKILL")
        until(lambda: not self._get(SERVERS)["items"], PATIENCE, self.log, interval=0.3)
        try:
            yield
        finally:
            self.shell("kubectl scale -n wingbeat deployment/wingbeat --replicas=2")
            self.wait_until_ready()

    def _signal(self, containers, name):
        for each in containers:
            self.nodes[0].command("ctr", "--namespace=k8s.io", "tasks", "kill", "--all", f"--signal={name}", each)

    def wait_until_ready(self):
        self.shell("kubectl rollout status -n wingbeat deployment/wingbeat")
        until(lambda: self._user.api("/readyz")[0] == 200, PATIENCE, self.log, interval=0.3)


def _objects(shared):
    """The default project's PodTemplate, with the volume and claim of the folder that it mounts."""
    volume = {"accessModes": ["ReadWriteMany"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": str(shared)}}
    claim = {"storageClassName": "", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    base = {"name": "default", "image": "unused", "imagePullPolicy": "IfNotPresent"}
    spec = {
        "containers": [base | {"volumeMounts": [{"name": "tests", "mountPath": str(shared)}]}],
        "volumes": [{"name": "tests", "persistentVolumeClaim": {"claimName": "tests"}}],
        "nodeSelector": {"kubernetes.io/hostname": "node2"},
    }
    named = {"apiVersion": "v1", "metadata": {"name": "tests"}}
    return [
        named | {"kind": "PersistentVolume", "spec": volume},
        named | {"kind": "PersistentVolumeClaim", "spec": claim},
        named | {"kind": "PodTemplate", "template": {"spec": spec}},
    ]


@contextlib.contextmanager
def installed(root, *, settings=None, apps=False, released=False):
    """Follows the install guide, and with `apps` the first step of the guide for them. `settings` are the server's.
    If `released`, the guides are those of the last release."""
    folder, home, shared = folders = [root / name for name in ("cluster", "home", "shared")]
    for each in folders:
        each.mkdir()
    shared.chmod(0o777)
    with contextlib.ExitStack() as stack:
        podman = images.podman(folder / "podman", images.ROOT)
        stack.callback(subprocess.run, ["podman", "rmi", "-af"], env=os.environ | podman, capture_output=True)
        cluster = stack.enter_context(Cluster(folder, podman, stack, cpu_limits=False).unused(home))
        shell = cluster.shell
        values = VALUES | {"settings": settings or {}, "pods": PODS}
        if not apps:
            values |= {"pods": PODS | TEMPLATE, "projects": {"enabled": True}}
        (shell.folder / "tests.yaml").write_text(yaml.safe_dump(values))
        if released:
            last_release.install(cluster, User(cluster))
            chart = images.released_checkout(LAST_RELEASE) / "deploy/helm/wingbeat"
            shell(f"helm upgrade wingbeat {chart} -n wingbeat --reuse-values --values tests.yaml")
        else:
            User(cluster).install("--values tests.yaml")
        if apps:
            (partial(last_release.follow, cluster) if released else shell.follow)("apps.md", "1. Enable apps")
        else:
            shell(f"kubectl wait --for=create --timeout=2m namespace/{DEFAULT}")
            shell(f"kubectl apply -n {DEFAULT} -f -", input=yaml.safe_dump_all(_objects(shared)))
        shell.stop_jobs()  # A port-forward would end with its pod.
        cluster.forward_service(8090, 8091)
        server = Installed(cluster, home, shared, "wingbeat" if released else DEFAULT)
        stack.callback(server.close)
        server.wait_until_ready()
        yield server


def load_task_images(server):
    """The SDK's default image with the packages of the contract's programs."""
    for name in (base_image.NAME, TINY):
        server.load(name, images.layers_with(*PACKAGES))


def file_layer(target, source, folder):
    """As the SDK's `with_source_file` adds it: the file and its folder belong to the image's user."""

    def owned(entry):
        entry.uid, entry.gid, entry.uname, entry.gname = 1000, 1000, "", ""
        return entry

    with tarfile.open(target, "w") as archive:
        archive.add(source.parent, folder, recursive=False, filter=owned)
        archive.add(source, f"{folder}/{source.name}", filter=owned)
    return target


def prepare():
    images.layers_with(*PACKAGES)
    images.layers_with("streamlit")
