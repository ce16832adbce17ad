"""Services and their DNS names for the test node: kube-proxy, and Debian's dnsmasq-base."""

from __future__ import annotations

import contextlib
import http.client
import json
import subprocess
import threading
from collections.abc import Iterator, Mapping

from kubernetes_node import HOST, Node
from kubernetes_server import ApiServer, build

SUFFIXES = ("", ".svc", ".svc.cluster.local")


@contextlib.contextmanager
def services(api: ApiServer, node: Node, domains: Mapping[str, str] | None = None) -> Iterator[None]:
    """Pods created within the block reach Services at `NAME.NAMESPACE`. The daemons end with the node.

    `domains` has the addresses of other domains, each with all its subdomains."""
    hosts = node.folder / "hosts"
    hosts.mkdir()
    (node.folder / "resolv.conf").write_text(f"nameserver {node.address}\n")
    others = "".join(f" --address=/{name}/{address}" for name, address in (domains or {}).items())
    options = f"--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --hostsdir={hosts}"
    start_daemon(node, f"dnsmasq {options}{others}")
    start_proxy(api, node)
    # The API server calls webhooks at their Service addresses.
    route = ["10.96.0.0/16", "via", node.address, "dev", node.link, "src", HOST]
    subprocess.run(["ip", "route", "add", *route], check=True)
    stop = threading.Event()

    def publish() -> None:
        written = ""
        while not stop.wait(0.5):
            with contextlib.suppress(OSError, http.client.HTTPException):  # The records outlast the API server.
                if (text := "".join(_records(api))) != written:
                    (hosts / ".new").write_text(written := text)
                    (hosts / ".new").rename(hosts / "services")

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def start_proxy(api: ApiServer, node: Node) -> None:
    start_daemon(
        node,
        f"{build(('kube-proxy',))}/kube-proxy --kubeconfig={api.kubeconfig} --hostname-override={node.name} "
        "--cluster-cidr=10.244.0.0/16 --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 "
        "--conntrack-tcp-timeout-close-wait=0",
    )


def start_daemon(node: Node, daemon: str) -> None:
    node.command("sh", "-c", f"{daemon} >>{node.folder}/services.log 2>&1 &")


def _records(api: ApiServer) -> Iterator[str]:
    listed = json.loads(api.request("GET", "/api/v1/services"))["items"]
    found = {"{name}.{namespace}".format(**each["metadata"]): each for each in listed}
    for name, service in found.items():
        target = found.get(service["spec"].get("externalName", "").removesuffix(SUFFIXES[-1]), service)
        address = target["spec"].get("clusterIP")
        for each in _endpoints(api, target["metadata"]) if address == "None" else filter(None, [address]):
            yield f"{each} {' '.join(name + suffix for suffix in SUFFIXES)}\n"


def _endpoints(api: ApiServer, service: dict[str, str]) -> Iterator[str]:
    """The name of a headless Service resolves to its ready pods."""
    path = "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
    selected = (path + "?labelSelector=kubernetes.io/service-name%3D{name}").format(**service)
    for group in json.loads(api.request("GET", selected))["items"]:
        for endpoint in group["endpoints"] or []:
            if endpoint["conditions"].get("ready"):
                yield from endpoint["addresses"]
