"""A real client-go candidate for Flyte's lease: kube-scheduler, with far more eager timing than Flyte's executor."""

import contextlib
import json
import subprocess
import time

from kubernetes_server import build, end_with_parent

from wingbeat.kubernetes.election import FLYTE_LEASE, LEASES


def holder(api, namespace):
    return json.loads(api.request("GET", LEASES.path(namespace, FLYTE_LEASE)))["spec"]["holderIdentity"]


@contextlib.contextmanager
def rival(api, namespace, folder):
    """Yields a function that says whether it has ever been the leader."""
    options = {
        "resource-name": FLYTE_LEASE,
        "resource-namespace": namespace,
        "lease-duration": "6s",
        "renew-deadline": "5s",
        "retry-period": "100ms",
    }
    command = [build(("kube-scheduler",)) / "kube-scheduler", f"--kubeconfig={api.kubeconfig}", "--secure-port=0"]
    command += [f"--leader-elect-{name}={value}" for name, value in options.items()]
    log = folder / "rival.log"
    with log.open("wb") as output, subprocess.Popen(command, stderr=output, preexec_fn=end_with_parent) as process:
        try:
            while "attempting to acquire leader lease" not in log.read_text():
                assert process.poll() is None, log.read_text()
                time.sleep(0.05)
            yield lambda: "successfully acquired lease" in log.read_text()
        finally:
            process.kill()
