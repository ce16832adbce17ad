"""Apps of the SDK, run by its own `fserve` in a fork of the zygote."""

from __future__ import annotations

import io
import sys
import tarfile
from pathlib import Path

import pytest
from local_support import HELLO, House, revision, until, unused_ports

from wingbeat.apps.backend import Scale
from wingbeat.apps.local import replica
from wingbeat.apps.local.launcher import token_of

PROGRAM = """
import http.server, os
import flyte, flyte.app
from helper import GREETING

app = flyte.app.AppEnvironment(name="hello")

@app.on_startup
def begin():
    print("begins")

@app.on_shutdown
async def end():
    print("ends", flush=True)

@app.server
def serve():
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f"{GREETING} from {os.getcwd()}".encode())
    http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""


def bundle(folder: Path, **files: str) -> Path:
    path = folder / "code.tar.gz"
    with tarfile.open(path, "w:gz") as archive:
        for name, text in files.items():
            entry = tarfile.TarInfo(f"{name}.py")
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))
    return path


def fserve(code: Path, *command: str) -> tuple[str, ...]:
    options = f"""fserve --version v1 --project shop --domain development --org local --tgz {code} --dest .
        --raw-data-path {code.parent}/raw --resolver flyte._internal.resolvers.app_env.AppEnvResolver
        --resolver-args program:app --"""
    return (*options.split(), *command)


ENDPOINT = {"_U_EP_OVERRIDE": "http://127.0.0.1:1", "_U_INSECURE": "true"}


async def test_a_server_function_of_the_sdk_answers(house: House) -> None:
    code = bundle(house.root, program=PROGRAM, helper="GREETING = 'moin'")
    async with house.open(mode="zygote") as backend:
        await backend.apply(revision(argv=fserve(code), env=ENDPOINT))
        await house.ready()
        assert (await house.plane.ask()).startswith("moin from ")


async def test_a_command_of_the_sdk_is_redirected_too(house: House) -> None:
    code = bundle(house.root, program="import flyte.app\napp = flyte.app.AppEnvironment(name='hello')")
    async with house.open(mode="zygote") as backend:
        command = (sys.executable, "-m", "http.server", "8080")
        await backend.apply(revision(argv=fserve(code, *command), env=ENDPOINT))
        await house.ready()
        assert "program.py" in await house.plane.ask()


@pytest.fixture
def unknown_kind(house: House) -> dict[str, str]:
    """Variables with which a zygote takes this for a computer whose kernel redirects no ports."""
    (house.root / "sitecustomize.py").write_text("import platform\nplatform.machine = lambda: 'abacus'\n")
    return {"PYTHONPATH": str(house.root)}


async def test_server_functions_have_several_replicas_where_the_kernel_redirects_no_ports(
    house: House, unknown_kind: dict[str, str]
) -> None:
    [port] = unused_ports(1)
    program = PROGRAM.replace("8080", str(port)).replace("os.getcwd()", "os.getpid()")
    code = bundle(house.root, program=program, helper="GREETING = 'moin'")
    async with house.open(mode="zygote", interpreter_env=unknown_kind) as backend:
        await backend.apply(revision(argv=fserve(code), env=ENDPOINT, port=port, scale=Scale(minimum=2, maximum=2)))
        await until(lambda: len(set(house.plane.ports(HELLO))) == 2)
        assert "abacus" in (backend.no_redirects or "")
        assert (await house.ready()).revisions[0].message == ""
        assert len({await house.plane.ask_port(each, "/") for each in house.plane.ports(HELLO)}) == 2


@pytest.mark.slow
async def test_a_function_whose_sockets_are_not_python_s_has_one_replica_and_says_why(
    house: House, unknown_kind: dict[str, str], monkeypatch
) -> None:
    monkeypatch.setattr(replica, "HINT_SECONDS", 0.1)
    [port] = unused_ports(1)
    # What a library in C does.
    own = "import _socket, socket; socket.socket.bind = lambda self, at: _socket.socket.bind(self, at)"
    program = PROGRAM.replace("8080", str(port)).replace("def serve():", f"def serve():\n    {own}")
    code = bundle(house.root, program=program, helper="GREETING = 'moin'")
    async with house.open(mode="zygote", interpreter_env=unknown_kind) as backend:
        await backend.apply(revision(argv=fserve(code), env=ENDPOINT, port=port, scale=Scale(minimum=1, maximum=2)))
        assert "does not listen through Python's socket module" in (await house.ready()).revisions[0].message
        assert house.plane.ports(HELLO) == (port,)
        await backend.apply(revision(2, argv=fserve(code), env={**ENDPOINT, "NEW": "1"}, port=port))
        await house.ready(2)
        await until(lambda: house.plane.ports(HELLO) == (port,))


DRAINS = """
import os, signal, socket, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
listener = socket.create_server(("", int(os.environ["PORT"])))
with listener.accept()[0] as probe:
    probe.recv(4096)
    probe.sendall(b"HTTP/1.1 204 No Content\\r\\n\\r\\n")
signal.sigwait([signal.SIGTERM])
time.sleep(0.3)
print("drained", flush=True)
open(os.environ["DRAINED"], "w").close()
"""


@pytest.mark.parametrize("mode", ["zygote", "spawn"])
async def test_the_server_behind_fserve_and_its_shell_shuts_down_gracefully(house: House, mode: str) -> None:
    code = bundle(house.root, program="import flyte.app\napp = flyte.app.AppEnvironment(name='hello')", drains=DRAINS)
    argv, drained = fserve(code, "cd", ".", "&&", sys.executable, "drains.py"), house.root / "drained"
    async with house.open(mode=mode, grace=600) as backend:
        await backend.apply(revision(argv=argv, env={**ENDPOINT, "DRAINED": str(drained)}))
        name = (await house.ready()).replicas[0].name
        await house.machine.kill(token_of(name), why="stopped", grace=600)
        assert drained.exists()
