"""What a platform team has before it installs Wingbeat: two nodes, Knative, a registry, a bucket and PostgreSQL."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from kubernetes_addons import enforce_policies, start_metrics_server
from kubernetes_node import HOST, PROGRAMS, Node, host_address
from kubernetes_server import ApiServer, build
from kubernetes_services import services, start_proxy
from tests.helm.tools import program
from tests.postgresql import Postgresql
from tests.storage.s3_server import BUCKET, S3, find_client, find_server

from . import images, knative
from .images import ROOT
from .neighbour import Neighbour
from .shell import Shell

REGISTRY = "registry.example.com:5000"
CUSTOM_DOMAIN = "shop.example.net"
DEFAULT = "wingbeat-project-default"
"""The namespace of the first project."""
DNS = "10.250.0.2"
CHECKOUT = ("pyproject.toml", "requirements.lock", "README.md", "LICENSE", ".containerignore")
FOLDERS = ("src", "console", "deploy", "examples")
REMOVE = """
for namespace in $(kubectl get namespaces -o name | sed -n 's,^namespace/wingbeat,wingbeat,p'); do
    # Helm may have begun to delete it.
    kubectl delete namespace "$namespace" --wait=false --ignore-not-found
    for pod in $(kubectl get pods -n "$namespace" -o name); do
        kubectl patch -n "$namespace" "$pod" --type merge -p '{"metadata": {"finalizers": null}}' || true
    done
    kubectl delete pods --all -n "$namespace" --force --wait=false
    deleted="$deleted namespace/$namespace"
done
[ -z "$deleted" ] || kubectl wait --for=delete --timeout=5m $deleted
unset deleted
"""
REPORT = """
kubectl get pods,ksvc -A -o wide || true
kubectl events -A --types=Warning | tail -n 30 || true
kubectl logs -n wingbeat -l app=wingbeat --prefix --tail=40 || true
kubectl logs -n knative-serving deployment/net-kourier-controller --tail=20 || true
"""


class Cluster:
    """Knative and its other user are on the first node, which stays up. Use it within `unused`."""

    def __init__(self, folder, podman, stack, *, cpu_limits=True):
        assert not Path("/proc/net/route").read_text().splitlines()[1:], "use `.ci/run cluster`, which isolates it"
        self.folder, self._podman, self._stack = folder, podman, stack
        self._cpu_limits = cpu_limits
        stack.enter_context(host_address())
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self._use_cluster_dns()
        programs = build((*PROGRAMS, "kubectl", "kube-proxy"))
        self.api = stack.enter_context(ApiServer(folder / "api", programs, address=HOST, controllers=True))
        self._kubectl = self._workstation(folder / "platform")
        self.nodes = [self._node(1, images.task_images() | knative.images(folder))]
        domains = {"apps.example.com": knative.KOURIER, CUSTOM_DOMAIN: knative.KOURIER, "registry.example.com": HOST}
        stack.enter_context(services(self.api, self.nodes[0], domains))
        enforce_policies(self.api, self.nodes[0])
        start_metrics_server(self.api, self.nodes[0])
        knative.install(self._kubectl)
        self.neighbour = Neighbour(self._kubectl)
        self.neighbour.create()
        self.nodes.append(self._node(2, images.task_images() | knative.images(folder, ["queue"])))
        self._connect_second_node()
        storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
        config = folder / "registry.yaml"
        config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": f"{HOST}:5000"}}))
        self._daemon("docker-registry", "serve", config)

    @contextlib.contextmanager
    def unused(self, home):
        """Both nodes run, Wingbeat is not installed, and the workstation, bucket and database are new."""
        self._remove_wingbeat()
        with contextlib.ExitStack() as stack:
            self.shell = self._workstation(home)
            stack.callback(self.shell.stop_jobs)
            self._start_services(home, stack)
            yield self
            print(self.report())
            # Before its database stops.
            self.shell("helm uninstall wingbeat -n wingbeat --ignore-not-found")

    def _connect_second_node(self):
        start_proxy(self.api, self.nodes[1])
        enforce_policies(self.api, self.nodes[1])

    def restart_second_node(self):
        self.nodes[1].stop()
        self.nodes[1].start()
        self._connect_second_node()

    def _remove_wingbeat(self):
        if not self.nodes[1].running:
            self.restart_second_node()
        self._kubectl(f"kubectl uncordon {' '.join(node.name for node in self.nodes)}")
        self._kubectl(REMOVE)

    def _workstation(self, home):
        """A checkout, with the files that the guides ask the reader to have."""
        checkout = home / "checkout"
        for name in FOLDERS:
            shutil.copytree(ROOT / name, checkout / name, ignore=shutil.ignore_patterns("node_modules", "__pycache__"))
        for name in CHECKOUT:
            shutil.copy(ROOT / name, checkout)
        shutil.copytree(Path(__file__).with_name("programs"), checkout / "programs")
        self.apps_authority = checkout / "apps.crt"
        request = "req -x509 -newkey rsa:2048 -nodes -keyout apps.key -out apps.crt -subj /CN=apps.example.com -addext"
        names = f"subjectAltName=DNS:*.apps.example.com,DNS:{CUSTOM_DOMAIN}"
        subprocess.run(["openssl", *request.split(), names], cwd=checkout, check=True, capture_output=True)
        (trusted := home / "trusted").mkdir()
        shutil.copy(self.apps_authority, trusted)
        subprocess.run(["openssl", "rehash", trusted], check=True)
        tools = (self.api.programs, program("helm").parent, Path(sys.executable).parent, os.environ["PATH"])
        git = subprocess.check_output(["git", "rev-parse", "--absolute-git-dir"], cwd=ROOT, text=True).strip()
        env = {
            "PATH": ":".join(map(str, tools)),
            "HOME": str(home),
            "GIT_DIR": git,
            "KUBECONFIG": str(self.api.kubeconfig),
            "CURL_CA_BUNDLE": str(self.apps_authority),
            "SSL_CERT_DIR": str(trusted),
            "DO_NOT_TRACK": "1",
            "COLUMNS": "400",
        }
        return Shell(checkout, env | self._podman)

    def _node(self, number, preloaded):
        options = {"number": number, "dns": DNS, "cpu_limits": self._cpu_limits}
        node = Node(self.folder / f"node{number}", self.api.programs, self.api, **options)
        self._stack.enter_context(node)
        node.trust(REGISTRY)
        archive = images.write_images(self.folder / "images.tar", preloaded)
        node.load(archive)
        archive.unlink()
        return node

    def _use_cluster_dns(self):
        """In this mount namespace, and so on the nodes."""
        (file := self.folder / "resolv.conf").write_text(f"nameserver {DNS}\n")
        subprocess.run(["mount", "--bind", file, "/etc/resolv.conf"], check=True)
        self._stack.callback(subprocess.run, ["umount", "/etc/resolv.conf"], check=True)

    def _start_services(self, home, stack):
        self.s3 = S3(home, host=HOST)
        self.s3.start(find_server())
        stack.callback(self.s3.stop)
        variables = "".join(f"{name}={value}\n" for name, value in self.s3.variables.items())
        (self.shell.folder / "bucket.env").write_text(variables)
        database = stack.enter_context(Postgresql())
        listen = f"TCP-LISTEN:5432,bind={HOST},fork,nodelay,reuseaddr"
        self._daemon("socat", listen, f"UNIX:{database.folder}/.s.PGSQL.5432", stack=stack)
        self.shell.env |= {
            "IMAGE": f"{REGISTRY}/wingbeat:new",
            "STORAGE": f"s3://{BUCKET}/wingbeat",
            "DATABASE_URL": f"postgresql://{database.user}@{HOST}/postgres",
        }

    def _daemon(self, *command, stack=None):
        with (self.folder / f"{command[0]}.log").open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        (stack or self._stack).callback(process.wait)
        (stack or self._stack).callback(process.kill)

    def forward_service(self, *ports):
        """From loopback to Wingbeat's Service, whichever replicas it has."""
        address = self.get("service wingbeat")["spec"]["clusterIP"]
        for port in ports:
            listen = f"TCP-LISTEN:{port},bind=127.0.0.1,fork,nodelay,reuseaddr"
            self._daemon("socat", listen, f"TCP:{address}:{port},nodelay,connect-timeout=5")

    def provide_minio_client(self):
        s3 = self.s3
        self.shell.env["PATH"] = f"{find_client().parent}:{self.shell.env['PATH']}"
        self.shell.env["MC_HOST_minio"] = f"http://{s3.access_key}:{s3.secret_key}@{s3.host}:{s3.port}"

    def get(self, what, namespace="wingbeat"):
        return json.loads(self.shell(f"kubectl get -n {namespace} {what} -o json"))

    @contextlib.contextmanager
    def scheduling_on(self, node):
        others = " ".join(each.name for each in self.nodes if each is not node)
        self.shell(f"kubectl cordon {others}")
        try:
            yield
        finally:
            self.shell(f"kubectl uncordon {others}")

    def report(self):
        return self.shell(REPORT)
