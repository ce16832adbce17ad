"""A real node for the test cluster: containerd and a kubelet, in namespaces of their own on this computer.

    python scripts/kubernetes_node.py build        # all of the cluster's programs
    python scripts/kubernetes_node.py up FOLDER    # a cluster with one node, until Ctrl-C

A node is one tree of processes with its own mounts, network and process numbers, and its own /run, /var/lib and
/var/log. So when its first process is killed, by whomever, all of it is gone: containers, mounts, bridges and rules. It
needs root, and containerd, runc and the CNI plugins of Debian.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import fcntl
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from kubernetes_server import ApiServer, CannotBuild, build, end_with_parent

PROGRAMS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet")
PACKAGES = ("containerd", "runc", "conntrack", "ethtool", "socat", "iproute2", "containernetworking-plugins")
PLUGINS = Path("/usr/lib/cni")
CGROUPS = Path("/sys/fs/cgroup")

HOST = "10.250.0.1"
"""This computer, as nodes and pods see it: an address of the loopback device."""
LINK = "wingbeat-node"
"""With a node's number: the network device between both."""
PAUSE = "wingbeat.test/pause:1"
"""The image of the process that holds a pod's namespaces."""
START_SECONDS = 120.0
CPU_SHARE = 6

_SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1}
_KEYS = {"kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}


class CannotRun(Exception):
    """No node can run here; says why in one line."""


def check() -> None:
    """Raises CannotRun."""
    if os.geteuid() != 0:
        raise CannotRun("a node needs root")
    missing = [name for name in ("containerd", "runc", "ctr", "ip", "unshare") if shutil.which(name) is None]
    if missing or not (PLUGINS / "bridge").exists():
        raise CannotRun(f"a node needs {', '.join(missing) or 'the CNI plugins'}: apt-get install {' '.join(PACKAGES)}")
    tried = subprocess.run(["unshare", "--mount", "--net", "--pid", "--fork", "true"], capture_output=True, text=True)
    if tried.returncode:
        raise CannotRun(f"no namespaces can be made here: {tried.stderr.strip()}")


class Node:
    """Everything it writes is in `folder`. `stop` is a power cut; it may be started again.

    Nodes with different numbers reach each other through this computer, if it forwards packets. `dns` is the address
    of the cluster's name server. Without `cpu_limits`, pods can ask for little, so that many fit, and use more."""

    def __init__(
        self,
        folder: Path,
        programs: Path,
        server: ApiServer,
        *,
        number: int = 1,
        dns: str = "",
        cpu_limits: bool = False,
    ) -> None:
        self._cpu_limits = cpu_limits
        self.folder = folder
        self.name = f"node{number}"
        self.address = f"10.250.0.{number + 1}"
        self.link = f"{LINK}{number}"
        # Control groups are the whole computer's, and another network namespace may have a node of this number.
        self._group = f"{self.link}-{Path('/proc/self/ns/net').stat().st_ino}"
        self._pods = f"10.244.{number - 1}.0/24"
        self._dns = dns
        self._programs = programs
        self._server = server
        self._process: subprocess.Popen[str] | None = None
        self._started_at = dt.datetime.min

    def __enter__(self) -> Node:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def running(self) -> bool:
        return self._process is not None

    def start(self) -> None:
        """Returns when the node is Ready."""
        check()
        if _link_exists(self.link):
            raise CannotRun(f"another {self.name} runs on this computer")
        self._started_at = dt.datetime.now(dt.UTC).replace(microsecond=0)
        for name in ("lib", "log", "cni"):
            (self.folder / name).mkdir(parents=True, exist_ok=True)
        self._configure()
        with (self.folder / "node.log").open("ab") as log:
            self._process = subprocess.Popen(
                [
                    *("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"),
                    *(sys.executable, __file__, "inside", self.folder),
                    *(self._programs, self._server.kubeconfig, self.name, self.address, self._group),
                ],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                preexec_fn=end_with_parent,
            )
        self._expect("here")
        self._connect(self._process.pid)
        assert self._process.stdin
        self._process.stdin.write("connected\n")
        self._process.stdin.flush()
        self._expect("running")
        self._wait_until_ready()

    def _expect(self, word: str) -> None:
        assert self._process
        assert self._process.stdout
        if (said := self._process.stdout.readline().strip()) != word:
            raise RuntimeError(f"the node did not start ({said}); the end of its log:\n{self.log_tail()}")

    def _connect(self, pid: int) -> None:
        _call("ip", "link", "add", self.link, "type", "veth", "peer", "name", "eth0", "netns", str(pid))
        _call("ip", "link", "set", self.link, "up")
        _call("ip", "route", "add", f"{self.address}/32", "dev", self.link, "src", HOST)
        _call("ip", "route", "add", self._pods, "via", self.address, "dev", self.link, "src", HOST)

    def _wait_until_ready(self) -> None:
        deadline = time.monotonic() + START_SECONDS
        while not self.ready():
            assert self._process
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"the node did not become ready; the end of its log:\n{self.log_tail()}")
            time.sleep(0.2)

    def ready(self) -> bool:
        nodes = json.loads(self._server.request("GET", "/api/v1/nodes"))["items"]
        conditions = [c for n in nodes if n["metadata"]["name"] == self.name for c in n["status"].get("conditions", [])]
        return any(
            # What was said before it was cut off counts no more.
            c["type"] == "Ready"
            and c["status"] == "True"
            and dt.datetime.fromisoformat(c["lastHeartbeatTime"]) >= self._started_at
            for c in conditions
        )

    def load(self, archive: Path) -> None:
        """Make the images of a Docker archive known."""
        self.command("ctr", "--namespace=k8s.io", "images", "import", str(archive))

    def trust(self, registry: str) -> None:
        """Pull from the registry at HOST:PORT without TLS."""
        folder = self.folder / "registries" / registry
        folder.mkdir(parents=True)
        (folder / "hosts.toml").write_text(f'[host."http://{registry}"]\n')

    def command(self, *command: str) -> str:
        """What a command says that is run on the node."""
        assert self._process
        inside = ["nsenter", f"--target={self._first()}", "--mount", "--net", "--pid"]
        done = subprocess.run([*inside, *command], capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)} on the node: {done.stderr.strip()}")
        return done.stdout

    def _first(self) -> str:
        """The number of the node's first process as this computer has it."""
        assert self._process
        pid = self._process.pid
        return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0]

    def log_tail(self) -> str:
        return "\n".join((self.folder / "node.log").read_text(errors="replace").splitlines()[-15:])

    def stop(self) -> None:
        if self._process is None:
            return
        self._process.kill()
        self._process.wait()
        self._process = None
        deadline = time.monotonic() + START_SECONDS
        link, group = self.link, self._group
        while _remove_groups(group) or _link_exists(link):
            if time.monotonic() > deadline:
                raise RuntimeError(f"something of the node is still there: ip link show {link}; ls {CGROUPS}/*/{group}")
            time.sleep(0.05)

    # -- configuration -----------------------------------------------------------------------------------------------

    def _configure(self) -> None:
        bridge = {
            "type": "bridge",
            "hairpinMode": True,
            "bridge": "cni0",
            "isGateway": True,
            "ipam": {"type": "host-local", "ranges": [[{"subnet": self._pods}]], "routes": [{"dst": "0.0.0.0/0"}]},
        }
        network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}
        (self.folder / "cni" / "10-pods.conflist").write_text(json.dumps(network))
        (self.folder / "containerd.toml").write_text(
            f"""version = 2
[plugins."io.containerd.internal.v1.opt"]
  path = "/var/lib/containerd-opt"
[plugins."io.containerd.grpc.v1.cri"]
  restrict_oom_score_adj = true  # root may lack the right to lower it
  sandbox_image = "{PAUSE}"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{PLUGINS}"
    conf_dir = "{self.folder / "cni"}"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{self.folder / "registries"}"
"""
        )
        (self.folder / "resolv.conf").write_text("")
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "address": self.address,
            "readOnlyPort": 0,
            "healthzPort": 0,
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": f"/{self._group}",
            "cpuCFSQuota": self._cpu_limits,
            "failSwapOn": False,
            "makeIPTablesUtilChains": False,
            "protectKernelDefaults": True,
            "resolvConf": str(self.folder / "resolv.conf"),
            "imageGCHighThresholdPercent": 100,
            "imageGCLowThresholdPercent": 99,
            "evictionHard": {"nodefs.available": "1Mi", "imagefs.available": "1Mi", "memory.available": "50Mi"},
        }
        if self._dns:
            kubelet |= {"clusterDNS": [self._dns], "clusterDomain": "cluster.local"}
        (self.folder / "kubelet.json").write_text(json.dumps(kubelet))


def _call(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")


def _link_exists(link: str) -> bool:
    """In this network namespace, which /sys need not show."""
    return any(name == link for _, name in socket.if_nameindex())


def _remove_groups(group: str) -> list[Path]:
    """Remove the pods' control groups; returns those in which something is still ending."""
    left = []
    for top in CGROUPS.glob(f"*/{group}"):
        for folder, _, _ in os.walk(top, topdown=False):
            try:
                Path(folder).rmdir()
            except FileNotFoundError:
                pass
            except OSError:
                left.append(Path(folder))
    return left


@contextlib.contextmanager
def host_address(*, isolated: bool = True) -> Iterator[str]:
    """The address of this computer for nodes and pods. Other clusters wait here until this one has ended."""
    if isolated and subprocess.check_output(["ip", "route", "show", "default"]):
        raise CannotRun(
            "a test cluster must not reach this computer's network; run it as: . .ci/functions.sh; isolated pytest ..."
        )
    with (Path(tempfile.gettempdir()) / f"{LINK}.lock").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        # A kill may have left it.
        subprocess.run(["ip", "address", "add", f"{HOST}/32", "dev", "lo"], capture_output=True)
        try:
            yield HOST
        finally:
            subprocess.run(["ip", "address", "del", f"{HOST}/32", "dev", "lo"], capture_output=True)


# -- on the node -----------------------------------------------------------------------------------------------------


def inside(folder: Path, programs: Path, kubeconfig: Path, name: str, address: str, group: str) -> int:
    """The first process of a node: starts the others, and ends when one of them does."""
    _call("mount", "--make-rshared", "/")
    for own, place in (("lib", "/var/lib"), ("log", "/var/log")):
        _call("mount", "--bind", str(folder / own), place)
    _call("mount", "-t", "tmpfs", "tmpfs", "/run")
    # A kubelet sets these for the whole computer, unless they seem to be as it wants them.
    for number, (path, value) in enumerate((_SYSCTLS | _KEYS).items()):
        file = Path(f"/run/sysctl{number}")
        file.write_text(f"{value}\n")
        _call("mount", "--bind", str(file), f"/proc/sys/{path}")
    for controller in (line.split() for line in Path("/proc/cgroups").read_text().splitlines()[1:]):
        if (CGROUPS / controller[0]).is_dir():
            (CGROUPS / controller[0] / group).mkdir(exist_ok=True)
    (CGROUPS / "systemd" / group).mkdir(exist_ok=True)
    # As much as that many processes outside get; else all pods together would get as much as one.
    (CGROUPS / "cpu" / group / "cpu.shares").write_text(str(1024 * CPU_SHARE))
    print("here", flush=True)
    sys.stdin.readline()
    _call("ip", "link", "set", "lo", "up")
    _call("ip", "address", "add", f"{address}/32", "dev", "eth0")
    _call("ip", "link", "set", "eth0", "up")
    _call("ip", "route", "add", f"{HOST}/32", "dev", "eth0")
    _call("ip", "route", "add", "default", "via", HOST)
    environment = {"PATH": os.environ["PATH"], "HOME": "/root"}
    containerd = subprocess.Popen(
        ["containerd", "--config", folder / "containerd.toml"], stdout=sys.stderr, env=environment
    )
    while not Path("/run/containerd/containerd.sock").exists():
        if containerd.poll() is not None:
            return 1
        time.sleep(0.05)
    print("running", flush=True)
    kubelet = [
        *(str(programs / "kubelet"), f"--config={folder / 'kubelet.json'}", f"--kubeconfig={kubeconfig}"),
        *(f"--hostname-override={name}", f"--node-ip={address}"),
    ]
    running = 0
    while True:
        if not running:
            # Again and again, as on other nodes: it gives up when containerd is not quite ready.
            running = subprocess.Popen(kubelet, stdout=sys.stderr, env=environment).pid
        ended, _ = os.wait()  # also what was left by processes that have ended
        if ended == containerd.pid:
            return 1
        if ended == running:
            running = 0
            time.sleep(0.5)


def main() -> int:
    if sys.argv[1] == "inside":
        folder, programs, kubeconfig = map(Path, sys.argv[2:5])
        return inside(folder, programs, kubeconfig, *sys.argv[5:])
    try:
        check()
        programs = build(PROGRAMS)
        if sys.argv[1] != "up":
            print(programs)
            return 0
    except (CannotBuild, CannotRun) as error:
        print(error)
        return 77
    folder = Path(sys.argv[2]).absolute()
    with (
        host_address(isolated=False) as address,
        ApiServer(folder, programs, address=address, controllers=True) as server,
        Node(folder / "node", programs, server),
    ):
        print(f"ready: kubectl --kubeconfig {server.kubeconfig} get nodes", flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            signal.pause()
    return 0


if __name__ == "__main__":
    sys.exit(main())
