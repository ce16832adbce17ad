"""`driver.py ADAPTER FRAMEWORK a0 ...`: sets a framework up for one machine, then runs the task in this process.

It does the part of the framework's Kubernetes operator. The task's interpreter runs it by path, without Wingbeat.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import json
import os
import runpy
import secrets
import shlex
import shutil
import socket
import sys
import tempfile
import threading
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

LOOPBACK = "127.0.0.1"
EXPOSED_VARIABLE = "_WINGBEAT_PORTS_OPEN_TO"
RAY_WITH_TOKENS = (2, 52)


def _private_file(text: str) -> str:
    """Its path. It lasts as long as the task's own temporary folder."""
    with tempfile.NamedTemporaryFile("w", delete=False) as file:
        file.write(text)
    return file.name


def refuse_open_ports(framework: str) -> None:
    """For a framework without authentication. See machine/system/port_guard.py."""
    if users := os.environ.get(EXPOSED_VARIABLE):
        sys.exit(
            f"wingbeat: other users ({users}) could run code as you through the ports of {framework}. Closing them "
            "needs Linux 5.14, and does not work in Podman or Docker. Use `isolation: sandbox`, or set "
            "`open_framework_ports: true` if you trust these users"
        )


def _dask(workers: int, certificate: str) -> None:
    """Other users can connect to loopback. So each port needs the `certificate`, which has its key, or serves nothing.

    Dask reads these variables on import, also in the task's subprocesses."""
    credentials = (f"{role}__{part}" for role in ("SCHEDULER", "WORKER", "CLIENT") for part in ("CERT", "KEY"))
    path = _private_file(certificate)
    os.environ.update({f"DASK_DISTRIBUTED__COMM__TLS__{name}": path for name in ("CA_FILE", *credentials)})
    os.environ.update({f"DASK_DISTRIBUTED__{role}__HTTP__ROUTES": "[]" for role in ("SCHEDULER", "WORKER")})
    distributed = import_module("distributed")
    cluster = distributed.LocalCluster(
        n_workers=workers,
        host=LOOPBACK,
        security=distributed.Security(require_encryption=True),
        dashboard_address=f"{LOOPBACK}:0",
        scheduler_kwargs={"dashboard": False},
        memory_limit=0,
    )
    atexit.register(cluster.close)
    atexit.register(_close_dask_clients)  # Runs first.
    # Every Client() connects to this cluster instead of starting another.
    os.environ["DASK_SCHEDULER_ADDRESS"] = cluster.scheduler_address
    import_module("dask").config.set(scheduler_address=cluster.scheduler_address)


def _close_dask_clients() -> None:
    """A client that outlives its cluster logs a traceback, and Flyte's plugin leaves one open."""
    default_client, closed = import_module("distributed").default_client, None
    with contextlib.suppress(ValueError):  # No client is left.
        while (client := default_client()) is not closed and not client.asynchronous:
            client.close()
            closed = client


def _ray(cpus: int, resources: dict[str, float], runtime_env: dict[str, Any]) -> None:
    os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
    # Despite its name, this selects loopback as the node's address on Linux too.
    os.environ.setdefault("RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER", "0")
    # No other node will join, so work that does not fit must fail instead of waiting.
    os.environ.setdefault("RAY_enable_infeasible_task_early_exit", "true")
    if exposed := os.environ.get(EXPOSED_VARIABLE):
        os.environ["RAY_AUTH_MODE"] = "token"
        if not {"RAY_AUTH_TOKEN", "RAY_AUTH_TOKEN_PATH", "RAY_ADDRESS"} & {*os.environ}:
            os.environ["RAY_AUTH_TOKEN"] = secrets.token_hex()
    ray: Any = import_module("ray")
    if exposed and tuple(map(int, ray.__version__.split(".")[:2])) < RAY_WITH_TOKENS:
        refuse_open_ports(f"Ray {ray.__version__}, which has no token authentication")
    original = ray.init

    @functools.wraps(original)
    def init(address: str | None = None, **options: Any) -> Any:
        options["runtime_env"] = {**runtime_env, **(options.get("runtime_env") or {})}
        if address not in (None, "auto") or os.environ.get("RAY_ADDRESS"):
            return original(address, **options)
        return original("local", **{"num_cpus": cpus, "resources": resources, "include_dashboard": False, **options})

    ray.init = init


def _spark(conf: dict[str, str]) -> None:
    if not os.environ.get("JAVA_HOME") and not shutil.which("java"):
        sys.exit("wingbeat: Spark needs Java on this machine: install it, or set JAVA_HOME in the task's env_vars")
    os.environ.setdefault("SPARK_LOCAL_IP", LOOPBACK)
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    private = {"spark.ui.enabled": "false", "spark.authenticate": "true"}
    conf = {"spark.master": "local[*]", "spark.local.dir": tempfile.gettempdir(), **private, **conf}
    # The JVM ignores TMPDIR, and other users can read what it puts into /tmp.
    java = f'-Djava.io.tmpdir="{tempfile.gettempdir()}" {conf.get("spark.driver.defaultJavaOptions", "")}'
    conf["spark.driver.defaultJavaOptions"] = java.strip()
    # Not `--conf`: a value may be a key, and other users can list the JVM's arguments.
    defaults = Path(os.environ.get("SPARK_CONF_DIR") or Path(_spark_home(), "conf"), "spark-defaults.conf")
    lines = [defaults.read_text() if defaults.exists() else "", *(f"{_escaped(x)}={_escaped(conf[x])}" for x in conf)]
    options = shlex.join(["--properties-file", _private_file("\n".join(lines))])
    os.environ["PYSPARK_SUBMIT_ARGS"] = f"{options} {os.environ.get('PYSPARK_SUBMIT_ARGS', 'pyspark-shell')}"


def _spark_home() -> str:
    return str(import_module("pyspark.find_spark_home")._find_spark_home())


def _escaped(text: str) -> str:
    """For a Java properties file."""
    units = text.encode("utf-16-be")
    return "".join(f"\\u{units[at : at + 2].hex()}" for at in range(0, len(units), 2))


def _exited_child() -> int:
    """The process ID of a child that has exited and is not reaped yet; 0 if there is none."""
    try:
        found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return 0
    return found.si_pid if found else 0


def _when_stuck(start_watchdog: Callable[..., threading.Event]) -> Callable[..., threading.Event]:
    """The PyTorch plugin's watchdog takes any exited ranks for a deadlock, also those of a success that torchrun's
    agent reaps at its next poll. So it starts only once a child has stayed unreaped for a whole interval."""

    def start(nproc: int, check_interval: float = 10.0) -> threading.Event:
        done = threading.Event()

        def watch() -> None:
            earlier = 0
            while not done.wait(check_interval):
                if (child := _exited_child()) and child == earlier:
                    stop = start_watchdog(nproc, check_interval)
                    done.wait()
                    stop.set()
                earlier = child

        threading.Thread(target=watch, daemon=True).start()
        return done

    return start


def _pytorch(ranks: int) -> None:
    for name in ("GLOO_SOCKET_IFNAME", "NCCL_SOCKET_IFNAME", "TP_SOCKET_IFNAME"):
        os.environ.setdefault(name, "lo" if sys.platform == "linux" else "lo0")
    plugin: Any = import_module("flyteplugins.pytorch.task")
    refuse_open_ports("PyTorch")
    original = plugin.LaunchConfig
    stores = []

    def launch_config(**options: Any) -> Any:
        """A store of the launcher's own would listen on all interfaces. It shares this one instead."""
        listener = socket.create_server((LOOPBACK, 0))
        port = listener.getsockname()[1]
        shared = {"is_master": True, "multi_tenant": True, "master_listen_fd": listener.detach()}
        stores.append(import_module("torch.distributed").TCPStore(LOOPBACK, port, **shared))
        rendezvous = {"rdzv_backend": "static", "rdzv_endpoint": f"{LOOPBACK}:{port}", "rdzv_configs": {"rank": 0}}
        node = {"min_nodes": 1, "max_nodes": 1, "nproc_per_node": ranks, "local_addr": LOOPBACK}
        return original(**{**options, **node, **rendezvous})

    plugin.LaunchConfig = launch_config
    if sys.platform == "linux" and hasattr(plugin, "_start_zombie_watchdog"):
        plugin._start_zombie_watchdog = _when_stuck(plugin._start_zombie_watchdog)


_SETUPS: dict[str, Callable[..., None]] = {"dask": _dask, "ray": _ray, "spark": _spark, "pytorch": _pytorch}


def main(adapter: str, framework: str, *argv: str) -> None:
    sys.path[:] = [entry for entry in sys.path if Path(entry).resolve() != Path(__file__).resolve().parent]
    entry = runpy.run_path(adapter)
    entry["extend_to_children"](os.environ)  # The set-up starts workers.
    try:
        _SETUPS[framework](**json.loads(os.environ.pop("_WINGBEAT_FRAMEWORK_OPTIONS")))
    except ModuleNotFoundError as error:
        sys.exit(f"wingbeat: {error}. Add it to the task's image: .with_pip_packages('flyteplugins-{framework}')")
    entry["main"](list(argv))


if __name__ == "__main__":
    main(*sys.argv[1:])
