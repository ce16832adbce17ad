"""What most clusters have besides Kubernetes itself: metrics-server, and an enforcer of NetworkPolicies.

    python scripts/kubernetes_addons.py    # build both into the tool cache; Go takes some minutes

The enforcer is kube-router's, which k3s also uses. kube-network-policies needs a kernel with CONFIG_NFT_QUEUE.
"""

from __future__ import annotations

import sys

from kubernetes_node import Node
from kubernetes_operators import go_program
from kubernetes_server import ApiServer
from kubernetes_services import start_daemon
from tool_cache import NOT_RUN, CannotBuild

KUBE_ROUTER = "github.com/cloudnativelabs/kube-router/v2/cmd/kube-router@v2.1.0"
METRICS_SERVER = "sigs.k8s.io/metrics-server/cmd/metrics-server@v0.8.1"
METRICS_PORT = 4443


def enforce_policies(api: ApiServer, node: Node) -> None:
    """Needs Debian's ipset."""
    start_daemon(
        node,
        f"{go_program(KUBE_ROUTER)} --kubeconfig={api.kubeconfig} --hostname-override={node.name} --run-firewall "
        "--run-router=false --run-service-proxy=false --enable-cni=false --service-cluster-ip-range=10.96.0.0/16",
    )


def start_metrics_server(api: ApiServer, node: Node) -> None:
    """It runs on the node itself, and measures the pods of all nodes."""
    configs = " ".join(f"--{kind}kubeconfig={api.kubeconfig}" for kind in ("", "authentication-", "authorization-"))
    start_daemon(
        node,
        f"{go_program(METRICS_SERVER)} {configs} --secure-port={METRICS_PORT} --cert-dir=/run/metrics-server "
        "--kubelet-insecure-tls --kubelet-preferred-address-types=InternalIP --metric-resolution=15s",
    )
    name = {"name": "metrics-server", "namespace": "kube-system"}
    service = {"metadata": name, "spec": {"type": "ExternalName", "externalName": node.address}}
    api.request("POST", "/api/v1/namespaces/kube-system/services", service)
    group = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100}
    spec = group | {"service": name | {"port": METRICS_PORT}, "insecureSkipTLSVerify": True}
    body = {"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": spec}
    api.request("POST", "/apis/apiregistration.k8s.io/v1/apiservices", body)


if __name__ == "__main__":
    try:
        print(go_program(KUBE_ROUTER), go_program(METRICS_SERVER), sep="\n")
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
