"""Services and their DNS names for the test node: kube-proxy, and Debian's dnsmasq-base."""

from __future__ import annotations

import contextlib
import json
import subprocess
import threading
from collections.abc import Iterator

from kubernetes_node import ADDRESS, HOST, LINK, Node
from kubernetes_server import ApiServer, build

SUFFIXES = ("", ".svc", ".svc.cluster.local")


@contextlib.contextmanager
def services(api: ApiServer, node: Node) -> Iterator[None]:
    """Pods created within the block reach Services at `NAME.NAMESPACE`. The daemons end with the node."""
    hosts = node.folder / "hosts"
    hosts.mkdir()
    (node.folder / "resolv.conf").write_text(f"nameserver {ADDRESS}\n")
    for daemon in (
        f"dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --hostsdir={hosts}",
        f"{build(('kube-proxy',))}/kube-proxy --kubeconfig={api.kubeconfig} --hostname-override={node.name} "
        "--masquerade-all --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 "
        "--conntrack-tcp-timeout-close-wait=0",
    ):
        node.command("sh", "-c", f"{daemon} >>{node.folder}/services.log 2>&1 &")
    # The API server calls webhooks at their Service addresses.
    subprocess.run(["ip", "route", "add", "10.96.0.0/16", "via", ADDRESS, "dev", LINK, "src", HOST], check=True)
    stop = threading.Event()

    def publish() -> None:
        written = ""
        while not stop.wait(0.5):
            if (text := "".join(_records(api))) != written:
                (hosts / "services").write_text(written := text)

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def _records(api: ApiServer) -> Iterator[str]:
    for service in json.loads(api.request("GET", "/api/v1/services"))["items"]:
        name = "{name}.{namespace}".format(**service["metadata"])
        address = service["spec"].get("clusterIP")
        for each in _endpoints(api, service["metadata"]) if address == "None" else filter(None, [address]):
            yield f"{each} {' '.join(name + suffix for suffix in SUFFIXES)}\n"


def _endpoints(api: ApiServer, service: dict[str, str]) -> Iterator[str]:
    """The name of a headless Service resolves to its ready pods."""
    path = "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
    selected = (path + "?labelSelector=kubernetes.io/service-name%3D{name}").format(**service)
    for group in json.loads(api.request("GET", selected))["items"]:
        for endpoint in group["endpoints"] or []:
            if endpoint["conditions"].get("ready"):
                yield from endpoint["addresses"]
