"""`wingbeat serve --auth` several times behind HAProxy. Each start gets an empty data folder, as a new pod does."""

import asyncio
import contextlib
import os
import ssl
import subprocess
import sys
from collections import Counter
from pathlib import Path

import httpx
from tests.kubernetes.node import Node
from tests.server.support import entries

from wingbeat.apps.local.ports import free_port

BIN = Path(sys.executable).parent


async def until(check, seconds=180):
    async with asyncio.timeout(seconds):
        while True:
            found = check()
            if found := (await found if asyncio.iscoroutine(found) else found):
                return found
            await asyncio.sleep(0.2)


@contextlib.asynccontextmanager
async def background(work):
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


class SimulatingNode(Node):
    """Pods of `leaf` and `tick` only get a status and outputs. Others run as processes."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.launches = Counter()
        self.allowed = asyncio.Semaphore(0)
        self.leaves = 0

    async def _container(self, pod):
        labels, (container,) = pod["metadata"]["labels"], pod["spec"]["containers"]
        self.launches[labels["run"], labels["action"]] += 1
        task, name, arguments = labels["task-name"].rpartition(".")[2], pod["metadata"]["name"], container["args"]
        if task not in ("leaf", "tick"):
            return await super()._container(pod)
        await self._report(name, container, "Running", {"running": {}})
        if task == "leaf":
            await self.allowed.acquire()
            self.leaves += 1
        outputs = Path(arguments[arguments.index("--outputs-path") + 1])
        outputs.mkdir(parents=True, exist_ok=True)
        (outputs / "outputs.pb").touch()
        return await self._report(name, container, "Succeeded", {"terminated": {"exitCode": 0}})


class Replica:
    def __init__(self, folder, ports, settings):
        self.folder, self.ports, self.log = folder, ports, folder.with_suffix(".log")
        self.url = f"https://127.0.0.1:{ports[0]}"
        settings = {**settings, "data_dir": folder, "port": ports[0], "data_port": ports[1]}
        environment = os.environ | {f"WINGBEAT_{name.upper()}": str(value) for name, value in settings.items()}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([BIN / "wingbeat", "serve"], env=environment, stdout=log, stderr=log)

    def logged(self, event):
        assert self.process.poll() is None, self.log.read_text()[-3000:]
        return entries(self.log, event)


class Replicas:
    def __init__(self, folder, **settings):
        self.folder, self.running, self.all = folder, [], []
        self._front, *self._slots = [(free_port(), free_port()) for _ in range(5)]
        self.settings = settings | {
            "auth": True,
            "host": "127.0.0.1",
            "storage": folder / "storage",
            "endpoint": f"http://127.0.0.1:{self._front[0]}",
            "public_url": f"https://127.0.0.1:{self._front[0]}",
            "data_endpoint": f"https://127.0.0.1:{self._front[1]}",
        }

    async def __aenter__(self):
        lines = ["global", "maxconn 400", "nbthread 1", "defaults", "mode tcp", "balance roundrobin"]
        lines += ["timeout connect 5s", "timeout client 1h", "timeout server 1h", "timeout check 10s"]
        for index, front in enumerate(self._front):
            lines += [f"listen port{index}", f"bind 127.0.0.1:{front}", "option redispatch 1", "option httpchk"]
            lines += [f"http-check send meth GET uri /readyz ver HTTP/1.1 hdr host 127.0.0.1:{self._front[0]}"]
            lines += [f"server s{s[0]} 127.0.0.1:{s[index]} check port {s[0]} inter 1s rise 1" for s in self._slots]
        (self.folder / "haproxy.cfg").write_text("\n".join([*lines, ""]))
        self._balancer = subprocess.Popen(["/usr/sbin/haproxy", "-q", "-f", self.folder / "haproxy.cfg"])
        return self

    async def __aexit__(self, *_):
        for process in (self._balancer, *(each.process for each in self.all)):
            process.kill()
            process.wait()

    async def add(self):
        replica = Replica(self.folder / f"replica{len(self.all)}", self._slots.pop(0), self.settings)
        self.all.append(replica)
        await until(lambda: replica.logged("ready"))
        self.running.append(replica)
        return replica

    async def remove(self, replica, how):
        self.running.remove(replica)
        replica.process.send_signal(how)
        code = await asyncio.to_thread(replica.process.wait, 60)
        self._slots.append(replica.ports)
        return code

    async def leader(self):
        (leader,) = await until(lambda: [each for each in self.running if each.logged("working")])
        return leader

    async def start(self):
        """Three at once, so that they race for the keys and the migrations. Then the first user."""
        first, *_ = await asyncio.gather(self.add(), self.add(), self.add())
        where = "--endpoint", f"http://127.0.0.1:{first.ports[0]}", "--data-dir", first.folder
        await self.command(
            "wingbeat", "users", "add", "ada", "--role", "admin", "--folder", self.folder / "ada", *where
        )
        (self.key,) = [text for f in (self.folder / "ada").iterdir() if (text := f.read_text().strip())[:4] == "wbk_"]
        await self.leader()
        async with self.http() as http:

            async def balanced():
                with contextlib.suppress(httpx.TransportError):
                    return [await http.get(self.settings[name]) for name in ("public_url", "data_endpoint")]

            await until(balanced)

    def http(self):
        tls = ssl.create_default_context(cafile=self.folder / "ada" / "ca.pem")
        return httpx.AsyncClient(verify=tls, headers={"authorization": f"Bearer {self.key}"}, timeout=60)

    async def command(self, program, *words):
        environment = os.environ | {"SSL_CERT_FILE": str(self.folder / "ada" / "ca.pem"), "COLUMNS": "200"}
        options = {"cwd": Path(__file__).with_name("programs"), "env": environment, "text": True, "timeout": 200}
        done = await asyncio.to_thread(subprocess.run, [BIN / program, *words], capture_output=True, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    async def flyte(self, *words):
        return await self.command("flyte", "--config", self.folder / "ada" / "config.yaml", *words)
