"""A cluster with one real node, Services, DNS and a bucket."""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from kubernetes_node import HOST, PROGRAMS, Node, host_address
from kubernetes_server import ApiServer, build, end_with_parent
from kubernetes_services import services
from obstore.store import S3Store
from tests.storage.s3_server import BUCKET, S3, find_server

from .images import SERVER, TASK, image_archive
from .tools import helm, program, run, until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("helm")
    programs, images = build((*PROGRAMS, "kubectl")), image_archive(folder)
    with contextlib.ExitStack() as stack:
        s3 = S3(folder, host=stack.enter_context(host_address()))
        s3.start(find_server())
        stack.callback(s3.stop)
        api = stack.enter_context(ApiServer(folder / "api", programs, address=HOST, controllers=True))
        node = stack.enter_context(Node(folder / "node", programs, api))
        node.load(images)
        images.unlink()
        stack.enter_context(services(api, node))
        yield api, s3


class Site:
    """One namespace under Pod Security `restricted`, and the workstation of its operator."""

    def __init__(self, api, s3, folder, stack, namespace):
        self.api, self.folder, self.namespace, self._stack = api, folder, namespace, stack
        path = f"{api.programs}:{program('helm').parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.env = {"PATH": path, "HOME": str(folder), "KUBECONFIG": str(api.kubeconfig), "DO_NOT_TRACK": "1"}
        self.kubectl(f"create namespace {namespace}")
        self.kubectl(f"label namespace {namespace} pod-security.kubernetes.io/enforce=restricted")
        self.create("Secret", "bucket", stringData=s3.variables)
        access = {"access_key_id": s3.access_key, "secret_access_key": s3.secret_key}
        self.bucket = S3Store(
            BUCKET, endpoint=f"http://{HOST}:{s3.port}", client_options={"allow_http": True}, **access
        )
        self.values = {
            "image": SERVER,
            "storageSecret": "bucket",
            "restrictedTasks": True,
            "pods": {"default-cpus": "50m", "default-memory": "400Mi", "co-pilot": {"image": TASK, "cpu": "50m"}},
        }

    def shell(self, script):
        return run("bash", "-eo", "pipefail", "-c", script, env=self.env, cwd=self.folder)

    def kubectl(self, arguments):
        return self.shell(f"kubectl -n {self.namespace} {arguments}")

    def get(self, what):
        return json.loads(self.kubectl(f"get {what} -o json"))

    def create(self, kind, name, **body):
        text = json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **body})
        run("kubectl", "create", "-n", self.namespace, "-f-", input=text, env=self.env)

    def background(self, *command):
        log = self._stack.enter_context((self.folder / "background.log").open("ab"))
        process = subprocess.Popen(command, env=self.env, stdout=log, stderr=log, preexec_fn=end_with_parent)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def install(self, **values):
        """Install or upgrade; returns the notes."""
        self.values |= values
        options = ("--install", "--wait", "--timeout=3m", "-n", self.namespace)
        return helm("upgrade", *options, "wingbeat", values=self.values, env=self.env)

    def uninstall(self):
        """Returns what remains of the chart's objects, besides the account and roles that release the pods."""
        self.shell(f"helm uninstall wingbeat -n {self.namespace}")
        ours = "-l 'app in (wingbeat, wingbeat-controller)' -o name"
        until(lambda: not self.kubectl(f"get pods {ours}"), "the pods are gone")
        kinds = (
            "all,cm,pvc,sa,role,rolebinding,clusterrole,clusterrolebinding,mutatingwebhookconfiguration,ing,netpol,pdb"
        )
        assert "flyte/flytek8s" not in self.kubectl("get pods -o jsonpath='{..metadata.finalizers}'")
        left = self.kubectl(f"get {kinds} {ours}").split()
        kept = ("serviceaccount/", "clusterrole.rbac.authorization.k8s.io/wingbeat-project.")
        return [name for name in left if not name.startswith(kept) and not name.endswith("-cleanup")]


@pytest.fixture
def site(cluster, tmp_path, request):
    with contextlib.ExitStack() as stack:
        site = Site(*cluster, tmp_path, stack, request.node.name.split("_")[1])
        yield site
        print(site.kubectl("get pods"), site.kubectl("logs -l '!none' --prefix --tail=30 --ignore-errors || true"))
        site.shell(f"helm uninstall wingbeat -n {site.namespace} --ignore-not-found")
