import os
import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.support.cli import Cli
from tests.support.result import Result
from tests.support.server import Server

from wingbeat.apps.local.ports import free_port

GOLDEN = Path(__file__).parent / "golden"


@pytest.fixture
def cli(tmp_path: Path, starts_processes) -> Iterator[Cli]:
    cli = Cli(tmp_path)
    yield cli
    for folder in (cli.data, *tmp_path.glob("*/data")):
        if (folder / "id").exists():
            cli("stop", "--data-dir", folder)
            cli("stop", "--data-dir", folder)  # what a server that was told to keep its tasks has left


@pytest.fixture
def taken_port() -> Iterator[int]:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        yield taken.getsockname()[1]


@pytest.fixture
def unused_port() -> int:
    return free_port()


@pytest.fixture
def golden() -> Callable[[str, Result, dict[str, object]], None]:
    """Compare what a command printed, and its exit code, with a kept file; what differs from run to run is named.
    With GOLDEN_UPDATE=1 the files are written."""

    def check(name: str, result: Result, names: dict[str, object]) -> None:
        text = f"exit code {result.code}\n--- output\n{result.out}--- errors\n{result.err}"
        for placeholder, value in sorted(names.items(), key=lambda item: -len(str(item[1]))):
            text = text.replace(str(value), f"<{placeholder}>")
        text = re.sub(r"\d+(\.\d+)? (B|KiB|MiB) left", "<free> left", text)
        path = GOLDEN / f"{name}.txt"
        if os.environ.get("GOLDEN_UPDATE"):
            path.write_text(text)
        assert text == path.read_text()

    return check


@pytest.fixture(scope="module", params=[(), ("--auth",)], ids=["open", "auth"])
def either_server(request, tmp_path_factory, starts_processes) -> Iterator[Server]:
    """A running server, without and with authentication. Commands run in the folder of the test programs."""
    root = tmp_path_factory.mktemp("server")
    server = Server(root / "data", root / "home", *request.param)
    server.programs = Path(__file__).with_name("programs")
    server.env["WINGBEAT_DATA_DIR"] = str(server.data)
    try:
        server.up()
        yield server
    finally:
        server.stop()
