"""What the first user does with the CLIs and with HTTP, after `source wingbeat-admin/activate`."""

import ast
import json
import re
import ssl

import httpx
from tests.support.waiting import until

from .shell import blocks

PATIENCE = 400
UPGRADE = "helm upgrade wingbeat deploy/helm/wingbeat -n wingbeat --wait --reset-then-reuse-values"


class User:
    def __init__(self, cluster):
        self._cluster, self.shell = cluster, cluster.shell
        self.trust = ssl.create_default_context(cafile=cluster.apps_authority)

    def install(self, *options):
        """The install guide, without its first run."""
        self.shell.follow("install.md", "1. Build the image")
        self.shell(" ".join([blocks("install.md", "2. Install")[0].strip(), *options]))
        self.connect()

    def connect(self):
        self.shell("\n".join(blocks("install.md", "3. Run a workflow")[0].splitlines()[:2]))

    def upgrade(self, *options):
        self.shell(" ".join([UPGRADE, *options]))

    @property
    def bearer(self):
        return {"authorization": f"Bearer {(self.shell.folder / 'wingbeat-admin/key').read_text().strip()}"}

    def api(self, path, host="127.0.0.1"):
        """The status and body of a GET. `host` is the forwarded port's, or the address of the Service."""
        trust = ssl.create_default_context(cafile=self.shell.folder / "wingbeat-admin/ca.pem")
        trust.check_hostname = host == "127.0.0.1"
        try:
            answer = httpx.get(f"https://{host}:8090{path}", headers=self.bearer, verify=trust, trust_env=False)
        except httpx.TransportError as error:
            return None, repr(error)
        return answer.status_code, answer.text

    def reconnect(self):
        """Restarts the guide's port-forward, which ends with the pod that it leads to."""
        forward = blocks("install.md", "3. Run a workflow")[0].splitlines()[0]
        ending = "kubectl get pods -n wingbeat -l app=wingbeat -o 'jsonpath={.items[*].metadata.deletionTimestamp}'"
        until(lambda: not self.shell(ending), PATIENCE, "old replicas have ended", 1)
        self.shell.stop_jobs()
        self.shell(forward)
        until(lambda: self.api("/readyz")[0] == 200, 60, "the port is forwarded", 0.5)

    def start(self, run, task):
        self.shell(f"flyte run --name {run} programs/nightly.py {task}")

    def pods(self, run):
        return json.loads(self.shell(f"kubectl get pods -A -l run={run} -o json"))["items"]

    def child_running(self, run):
        """The name of the run's running child action, and its pod."""

        def running():
            found = (each for each in self.pods(run) if each["status"]["phase"] == "Running")
            return next((each for each in found if each["metadata"]["labels"]["action"] != "a0"), None)

        pod = until(running, PATIENCE, f"a child of {run} runs", 1)
        name = "-n {namespace} {name}".format(**pod["metadata"])
        until(lambda: "working in" in self.shell(f"kubectl logs {name}"), PATIENCE, f"{name} works", 1)
        return pod["metadata"]["labels"]["action"], pod

    def paused(self, run):
        """The name of the condition that the run waits for."""
        program = (
            "import flyte, flyte.remote; flyte.init_from_config()\n"
            f"print(*(a.name for a in flyte.remote.Action.listall({run!r}) if 'PAUSED' in str(a.phase).upper()))"
        )
        return until(lambda: self.shell("python -", input=program).strip(), PATIENCE, "the run waits", 3)

    def result(self, run, project="default"):
        wait = f"run = flyte.remote.Run.get({run!r}); run.wait(quiet=True); print('outputs', list(run.outputs()))"
        said = self.shell(
            "python -", input=f"import flyte, flyte.remote; flyte.init_from_config(project={project!r}); {wait}"
        )
        return ast.literal_eval(re.search(r"^outputs (.*)", said, re.M)[1])

    def app(self, url, **headers):
        try:
            return httpx.get(url, headers=headers, verify=self.trust, trust_env=False, timeout=120)
        except httpx.TransportError as error:
            return httpx.Response(599, text=repr(error))
