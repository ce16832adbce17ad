"""What the app contract needs of each back end, and a client of one app. Every app is behind TLS and needs a key."""

import contextlib
import ctypes
import json
import re
import socket
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from kubernetes_node import HOST
from tests.contract.test_ends import server_is
from tests.support.waiting import until
from websockets.sync.client import connect

VOCABULARY = Path(__file__).with_name("programs") / "vocabulary.txt"
PATIENCE = 300
"""Seconds for anything that includes the start of a replica."""
UNVERIFIED = ssl.create_default_context()
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


class OneMachine:
    name = "One machine"

    def __init__(self, server):
        self.server = server
        self.key = self._new_key()

    @property
    def address(self):
        """Of the ingress."""
        return "127.0.0.1", int((self.server.data / "apps-port").read_text())

    def authority(self, app):
        return f"{app}-default-development.localhost:{self.address[1]}"

    def wingbeat(self, *arguments, **options):
        return self.server.wingbeat(*arguments, **{"timeout": PATIENCE} | options)

    def _new_key(self):
        """Programs send it, and people type it into the login page."""
        return self.server.user({"default": "viewer"})[1]

    def network(self):
        """While it is entered, this thread and what it starts can reach `address`."""
        return contextlib.nullcontext()

    def browser_route(self):
        """Where a browser finds every host name."""
        return "127.0.0.1"

    def image_with(self, package):
        """None if the server builds images."""

    def own_host(self):
        """The address at which a replica reaches the test."""
        return "127.0.0.1"

    def running(self, app):
        """What the operating system or Kubernetes still has of its replicas."""
        found, mark = [], f'"origin": "{app.url[:-1]}"'.encode()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                is_server = b"plain_server.py" in (process / "cmdline").read_bytes()
                found += [process.name] * (is_server and mark in (process / "environ").read_bytes())
        return found

    def allocations(self, app):
        """Its jobs. Slurm lists one until its epilog has ended, which is after the replica."""
        return []

    def freeze(self, app):
        app.get("/signal", number=19)

    def crash(self):
        """Kill the server, and start the next."""
        with server_is("down", self.server):
            pass

    def kept_log(self, app):
        """Yields a function that returns the app's log, with that of replicas which have ended since."""
        return contextlib.nullcontext(app.log)


class Slurm(OneMachine):
    name = "Slurm"

    def _new_key(self):
        self.wingbeat("users", "add", "viewer", "--role", "default=viewer", "--folder", "viewer")
        return (self.server.home / "viewer" / "key").read_text().strip()

    @contextlib.contextmanager
    def network(self):
        with open("/proc/thread-self/ns/net") as own, self.server.cluster.network("login").open() as login:
            _enter(login)
            try:
                yield
            finally:
                _enter(own)

    def own_host(self):
        return self.server.cluster.shell("getent hosts login", "root@node1").split()[0]

    def allocations(self, app):
        return [job["name"] for job in self.server.cluster.jobs() if app.name in job["name"]]

    def freeze(self, app):
        self.server.cluster.shell(f"scontrol suspend {app.get()['job']}", "root@head")


def _enter(namespace):
    assert ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0) == 0, ctypes.get_errno()


class Knative(OneMachine):
    name = "Knative"

    def __init__(self, server, gateway, port=443):
        self._gateway = gateway, port
        super().__init__(server)

    @property
    def address(self):
        return self._gateway

    def authority(self, app):
        return f"{app}-default-development.apps.example.com"

    def wingbeat(self, *arguments, **options):
        endpoint = ("--endpoint", self.server.endpoint)
        return self.server.run("wingbeat", *arguments, *endpoint, **{"timeout": PATIENCE} | options)

    def _new_key(self):
        return re.search(r"wbk_\S+", self.wingbeat("apps", "keys", "add", "tests").out)[0]

    def browser_route(self):
        return "{}:{}".format(*self._gateway)

    def own_host(self):
        return HOST

    def _listed(self, api, kind, app):
        selector = f"serving.knative.dev/service%3D{app.name}-default-development"
        path = f"{api}/namespaces/{self.server.namespace}/{kind}?labelSelector={selector}"
        return json.loads(self.server.api.request("GET", path))["items"]

    def pods(self, app):
        return self._listed("/api/v1", "pods", app)

    def revisions(self, app):
        return [each["metadata"] for each in self._listed("/apis/serving.knative.dev/v1", "revisions", app)]

    def running(self, app):
        return [pod["metadata"]["name"] for pod in self.pods(app)]

    def users_seen_inside(self, app):
        """Whom the app takes a caller for that names itself admin: through Kourier, and at each port of its pods."""
        from tests.conformance.cluster import KOURIER_INTERNAL

        ready = [pod for pod in self.pods(app) if "deletionTimestamp" not in pod["metadata"]]
        ready = [pod["status"] for pod in ready if all(each["ready"] for each in pod["status"]["containerStatuses"])]
        addresses = [f"{pod['podIP']}:{port}" for pod in ready for port in (8012, 8080, 28020)]
        headers = {"host": f"{app.name}-default-development.flyte.svc.cluster.local", "x-flyte-user": "admin"}
        users = set()
        for address in (KOURIER_INTERNAL, *addresses):
            with contextlib.suppress(httpx.ConnectError):
                response = httpx.get(f"http://{address}/who", headers=headers, trust_env=False, timeout=PATIENCE)
                users.add(response.json()["headers"].get("x-flyte-user"))
        return users

    @contextlib.contextmanager
    def kept_log(self, app):
        """A pod's log is deleted with it."""
        file = self.server.home / f"{app.name}.log"
        command = ["wingbeat", "apps", "logs", app.name, "-f", "--endpoint", self.server.endpoint]
        with file.open("w") as output, subprocess.Popen(command, env=self.server.env, stdout=output) as follower:
            try:
                app.until(file.read_text)
                yield file.read_text
            finally:
                follower.terminate()

    def image_with(self, package):
        from tests.guides.images import layers_with
        from tests.guides.installed import file_layer

        models = file_layer(self.server.home / "models.tar", VOCABULARY, "models")
        self.server.load(name := f"dev.local/{package}:1", [*layers_with(package), models])
        return name


class App:
    """`settings` are those that `program` reads from the variable APP. `deploy` changes them."""

    def __init__(self, back_end, name, program="plain", **settings):
        self.back_end, self.name, self._program = back_end, name, program
        self.authority = back_end.authority(name)
        self.url = f"https://{self.authority}/"
        self._settings = {"name": name, "origin": self.url[:-1], "version": 1, "replicas": (1, 1)} | settings

    def deploy(self, *, check=True, wait=True, **changes):
        self._settings |= changes
        options = {"APP": json.dumps(self._settings), "check": check, "timeout": 3 * PATIENCE}
        return self.back_end.server.flyte("serve" if wait else "deploy", f"{self._program}.py", "env", **options)

    def delete(self):
        self.back_end.server.ask("delete_app", PATIENCE, name=self.name)

    def client(self, *, key=True, tag=""):
        """A visitor with cookies of their own."""
        authority = f"{tag}-{self.authority}" if tag else self.authority
        headers = {"host": authority} | ({"authorization": f"Bearer {self.back_end.key}"} if key else {})
        hook = [lambda request: request.extensions.update(sni_hostname=authority.partition(":")[0])]
        url = "https://{}:{}".format(*self.back_end.address)
        options = {"verify": UNVERIFIED, "trust_env": False, "timeout": PATIENCE, "event_hooks": {"request": hook}}
        return httpx.Client(base_url=url, headers=headers, **options)

    def get(self, path="/who", client=None, **parameters):
        with contextlib.nullcontext(client) if client else self.client() as visitor:
            response = visitor.get(path, params=parameters)
        assert response.is_success, f"{response} {response.text}\n{self.diagnose()}"
        return response.json()

    def websocket(self, client):
        cookies = "; ".join(f"{name}={value}" for name, value in client.cookies.items())
        headers = {"authorization": client.headers["authorization"]} | ({"cookie": cookies} if cookies else {})
        options = {"ssl": UNVERIFIED, "additional_headers": headers, "ping_interval": None, "close_timeout": 1}
        return connect(
            f"wss://{self.authority}/socket", sock=socket.create_connection(self.back_end.address), **options
        )

    @contextlib.contextmanager
    def steady(self, durations=(0.1, 0.3, 2)):
        """One new visitor after another for each of the durations. Yields the list of their answers."""
        answers, done = [], threading.Event()

        def repeat(seconds):
            with self.client() as client:
                while not done.is_set():
                    client.cookies.clear()
                    try:
                        response = client.get("/who", params={"seconds": seconds})
                        answers.append(response.json() if response.is_success else {"failed": response.text})
                    except httpx.HTTPError as error:
                        answers.append({"failed": repr(error)})
                    done.wait(0.05)

        with ThreadPoolExecutor(len(durations)) as threads:
            calls = [threads.submit(repeat, seconds) for seconds in durations]
            try:
                self.until(lambda: answers)
                yield answers
            finally:
                done.set()
        for call in calls:
            call.result()

    def status(self):
        """Its entry in `wingbeat apps`."""
        return next(each for each in json.loads(self.command("-o", "json").out) if each["app"]["name"] == self.name)

    def statistics(self):
        """Of its newest revision."""
        return json.loads(self.command("show", self.name, "-o", "json").out)["statistics"]["revisions"][0]

    def command(self, *arguments, **options):
        return self.back_end.wingbeat("apps", *arguments, **options)

    def log(self):
        return self.command("logs", self.name, check=False).flat

    def until(self, condition, seconds=PATIENCE):
        return until(condition, seconds, self.diagnose, interval=1)

    def diagnose(self):
        return f"{self.command(check=False).text}\n{self.log()[-3000:]}\n{self.back_end.server.log_tail()}"


def seen(answers, key):
    """The distinct values, in their order."""
    return list(dict.fromkeys(answer[key] for answer in list(answers) if key in answer))
