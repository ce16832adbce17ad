"""`ranks.py ADAPTER FRAMEWORK COMMAND ...`: the launcher of one node's ranks, in a job with several nodes.

It gives them torchrun's variables. Unlike torchrun, it reports every failure at once and terminates nothing by itself,
so that the job can tell the rank that failed from those that only lost their connection to it.
The task's interpreter runs it by path, without Wingbeat.
"""

from __future__ import annotations

import contextlib
import functools
import json
import multiprocessing
import os
import pickle
import runpy
import signal
import socket
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

REPORT_VARIABLE = "_WINGBEAT_RANK_SOCKET"
"""The Unix socket that takes one failure per connection, as JSON."""
NODE_VARIABLES = ("NODE_RANK", "MASTER_ADDR", "MASTER_PORT", REPORT_VARIABLE)
"""Their values are known only when the job has started."""
POLL_SECONDS = 0.05
FORWARDED_SIGNALS = (signal.SIGUSR1, signal.SIGUSR2, signal.SIGINT, signal.SIGHUP, signal.SIGURG, signal.SIGXCPU)


def _report(**failure: Any) -> None:
    """Returns when it has been received."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.connect(os.environ[REPORT_VARIABLE])
        connection.sendall(json.dumps(failure).encode())
        connection.shutdown(socket.SHUT_WR)
        connection.recv(1)


def _report_errors(adapter: str, rank: int | None) -> Callable[[BaseException], Any]:
    """Patch the SDK, which stores the error of rank 0 only. Returns its conversion of an error, which now reports."""
    names = runpy.run_path(adapter)["load"]("sdk.modules").ERROR_CONVERTERS
    modules: list[Any] = [import_module(name) for name in names]
    original = modules[0].convert_from_native_to_error

    def reporting(error: BaseException) -> Any:
        converted = original(error)
        if isinstance(error, import_module("flyte.errors").CustomError):
            error = error.__cause__ or error
        described = {
            "message": converted.err.message,
            "code": converted.err.code or "Unknown",
            "kind": "SYSTEM" if converted.err.kind == converted.err.SYSTEM else "USER",
            "recoverable": converted.recoverable,
            "traceback": "".join(traceback.format_exception(error, chain=False)),
        }
        _report(rank=rank, error=described)
        return converted

    for module in modules:
        module.convert_from_native_to_error = reporting
    return reporting


def _rank_variables(local_rank: int) -> dict[str, str]:
    node, nodes, per_node = (int(os.environ[name]) for name in ("NODE_RANK", "NNODES", "NPROC_PER_NODE"))
    values = {
        **dict.fromkeys(("RANK", "ROLE_RANK"), node * per_node + local_rank),
        **dict.fromkeys(("WORLD_SIZE", "ROLE_WORLD_SIZE"), nodes * per_node),
        "LOCAL_RANK": local_rank,
        "LOCAL_WORLD_SIZE": per_node,
        "GROUP_RANK": node,
        "GROUP_WORLD_SIZE": nodes,
        "ROLE_NAME": "default",
        "TORCHELASTIC_RUN_ID": os.environ.get("RUN_NAME") or "none",
        "TORCHELASTIC_RESTART_COUNT": 0,
        "TORCHELASTIC_MAX_RESTARTS": 0,
        "TORCHELASTIC_USE_AGENT_STORE": False,
        "TORCH_NCCL_ASYNC_ERROR_HANDLING": os.environ.get("TORCH_NCCL_ASYNC_ERROR_HANDLING", 1),
    }
    return {name: str(value) for name, value in values.items()}


def _run_ranks(target: Callable[..., None], adapter: str, *args: Any) -> bool:
    """Call `target` in a new interpreter for each rank of this node. Returns whether all succeeded."""
    running: dict[int, Any] = {}
    pending: list[int] = []
    witness = runpy.run_path(adapter)["load"]("sdk.runtime.witness")
    for number in (signal.SIGTERM, *FORWARDED_SIGNALS):
        signal.signal(number, lambda number, _: pending.append(number))
    own = dict(os.environ)
    for local_rank in range(int(own["NPROC_PER_NODE"])):
        os.environ.update(_rank_variables(local_rank))
        process = multiprocessing.get_context("spawn").Process(target=target, args=(adapter, *args))
        process.start()
        running[int(os.environ["RANK"])] = process
    for name in {*os.environ} - {*own}:
        del os.environ[name]
    succeeded, terminated = True, False
    while running:
        time.sleep(POLL_SECONDS)
        while pending:
            if not witness.saw(received := pending.pop(0)) and (received != signal.SIGTERM or not terminated):
                for process in running.values():
                    if process.exitcode is None:
                        os.kill(process.pid, received)
            terminated |= received == signal.SIGTERM
        for rank, process in list(running.items()):
            if (code := process.exitcode) is not None:
                del running[rank]
                if code:
                    succeeded = False
                    _report(rank=rank, **{"code": code} if code > 0 else {"signal": -code})
    return succeeded


def _exit(code: int) -> NoReturn:
    """Without returning to the SDK, which would store a result."""
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def _elastic_rank(adapter: str, result: Path, entrypoint: Callable[..., Any], args: tuple[Any, ...]) -> None:
    rank = int(os.environ["RANK"])
    try:
        value = entrypoint(*args)
        if rank == 0:
            result.write_bytes(pickle.dumps(value))
    except Exception as error:
        traceback.print_exc()
        errors = import_module("flyte.errors")
        known = isinstance(error, errors.BaseRuntimeError)
        _report_errors(adapter, rank)(error if known else errors.CustomError.from_exception(error))
        sys.exit(1)


def _elastic_launch(adapter: str, entrypoint: Callable[..., Any], *args: Any) -> dict[int, Any]:
    with tempfile.TemporaryDirectory() as folder:
        result = Path(folder, "result")
        if not _run_ranks(_elastic_rank, adapter, result, entrypoint, args):
            _exit(1)
        if os.environ["NODE_RANK"] != "0" or not result.exists():
            _exit(0)
        return {0: pickle.loads(result.read_bytes())}


def _pytorch(adapter: str, argv: list[str]) -> None:
    """Each node runs the task, whose plugin starts the ranks."""
    try:
        plugin: Any = import_module("flyteplugins.pytorch.task")
    except ModuleNotFoundError as error:
        sys.exit(f"wingbeat: {error}. Add it to the task's image: .with_pip_packages('flyteplugins-pytorch')")
    plugin.elastic_launch = lambda config, entrypoint: functools.partial(_elastic_launch, adapter, entrypoint)
    # It guards against a deadlock of torchrun's agent, and would fail the launch if it saw a rank that is just exiting.
    plugin._start_zombie_watchdog = lambda *_, **__: threading.Event()
    _report_errors(adapter, None)
    runpy.run_path(adapter)["main"](argv)


def _clustered_rank(adapter: str, argv: list[str]) -> None:
    multiprocessing.set_start_method(None, force=True)  # torchrun's ranks have the default.
    _report_errors(adapter, int(os.environ["RANK"]))
    runpy.run_path(adapter)["main"](argv)


def _clustered(adapter: str, argv: list[str]) -> None:
    """Each rank runs the task. The SDK's own launcher would wait for the DNS name of a pod."""
    os.environ["FLYTE_CLUSTERED_WORKER"] = "1"
    if "--runtime=jax" in argv:
        os.environ["JAX_COORDINATOR_ADDRESS"] = f"{os.environ['MASTER_ADDR']}:{os.environ['MASTER_PORT']}"
    words = [word for word in argv[1:] if not word.startswith("--runtime=")]
    sys.exit(0 if _run_ranks(_clustered_rank, adapter, ["a0", *words]) else 1)


def main(adapter: str, framework: str, *argv: str) -> None:
    sys.path[:] = [entry for entry in sys.path if Path(entry).resolve() != Path(__file__).resolve().parent]
    runpy.run_path(str(Path(__file__).with_name("driver.py")))["refuse_open_ports"]("the ranks")
    runpy.run_path(adapter)["extend_to_children"](os.environ)
    {"pytorch": _pytorch, "clustered": _clustered}[framework](adapter, list(argv))


if __name__ == "__main__":
    main(*sys.argv[1:])
