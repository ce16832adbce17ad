"""`Parameter(mount=...)`, downloaded by the SDK's own `fserve`."""

from __future__ import annotations

import json
import sys
import tempfile
import uuid
from pathlib import Path

import msgspec
import pytest
from flyte.app import Parameter
from flyte.app._parameter import SerializableParameterCollection
from flyte.io import Dir, File
from local_support import HELLO, House, phase, revision, until
from test_fserve import ENDPOINT, bundle, fserve
from tests.support.waiting import find

from wingbeat.apps.backend import Revision
from wingbeat.apps.local.mounts import parameter_view
from wingbeat.machine import LaunchError
from wingbeat.machine.launch.spawner import Spawner
from wingbeat.server.wiring import storage_variables

OTHER = msgspec.structs.replace(HELLO, name="other")
PROGRAM = """
import http.server, json, os, pathlib, tempfile
import flyte.app

app = flyte.app.AppEnvironment(name="hello")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        folder = pathlib.Path(self.path)
        seen = {
            "files": {path.name: path.read_text() for path in folder.iterdir() if path.is_file()},
            "on disk": folder.stat().st_dev == os.stat(".").st_dev,
            "has TMPDIR": tempfile.gettempdir() == os.environ["TMPDIR"],
        }
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(seen).encode())

@app.server
def serve():
    http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""


def with_parameter(code: Path, value: File | Dir, mount: str) -> tuple[str, ...]:
    given = SerializableParameterCollection.from_parameters([Parameter(name="model", value=value, mount=mount)])
    program, *options = fserve(code)
    return program, "--parameters", given.to_transport, *options


def serving(house: House, storage: Path, app, kind: type, mount: str) -> Revision:
    model = storage / app.name
    model.mkdir()
    (model / f"{app.name}.gguf").write_text(f"weights of {app.name}")
    value = kind(path=str(model if kind is Dir else model / f"{app.name}.gguf"))
    return revision(app=app, argv=with_parameter(bundle(model.parent, program=PROGRAM), value, mount), env=ENDPOINT)


@pytest.mark.needs("user namespaces")
@pytest.mark.parametrize(
    ("kind", "mount", "folder", "name"),
    [
        (Dir, "/tmp/{new}/model", "/tmp/{new}/model", "{app}.gguf"),
        (Dir, "/{new}", "/{new}", "{app}.gguf"),
        (File, "/{new}/model.bin", "/{new}", "model.bin"),
        (File, "/tmp/", "/tmp", "{app}.gguf"),
    ],
)
async def test_each_replica_sees_only_its_own_parameters(house: House, kind, mount, folder, name) -> None:
    new = f"models-{uuid.uuid4().hex}"
    mount, folder = mount.format(new=new), folder.format(new=new)
    with tempfile.TemporaryDirectory(dir="/tmp") as storage:
        access = storage_variables(storage, house.root)
        revisions = [serving(house, Path(storage), app, kind, mount) for app in (HELLO, OTHER)]
        async with house.open(mode="zygote", storage_access=access) as backend:
            for each in revisions:
                await backend.apply(each)
                await house.ready(app=each.app)
            for app in (HELLO, OTHER):
                own = name.format(app=app.name)
                seen = json.loads(await house.plane.ask(app, folder))
                assert seen == {"files": {own: f"weights of {app.name}"}, "on disk": True, "has TMPDIR": True}
                assert not Path(folder, own).exists()
                assert find(house.root / "attempts", own)
            for app in (HELLO, OTHER):
                await backend.delete(app)
            await until(lambda: not find(house.root / "attempts", name.format(app="*")))
    assert not Path("/", new).exists() and not Path("/tmp", new).exists()


async def test_without_mount_namespaces_the_deployment_is_refused(house: House, monkeypatch) -> None:
    async def blocked(self: Spawner, folder: str) -> str:
        return "creating a mount namespace: Operation not permitted"

    monkeypatch.setattr(Spawner, "_mount_problem", blocked)
    async with house.open() as backend:
        await backend.apply(serving(house, house.root, HELLO, Dir, str(house.root / "model")))
        message = (await house.seen(lambda seen: phase(seen, 1) == "failed")).revisions[0].message
        assert str(house.root / "model") in message and "relative path" in message


@pytest.mark.parametrize("mount", ["/model.bin", "/etc/model.bin", "/srv/storage/x/", f"{sys.prefix}/model.bin"])
def test_a_mount_that_would_hide_what_the_app_needs_is_refused(mount: str) -> None:
    access = storage_variables("/srv/storage", Path("/srv/data"))
    with pytest.raises(LaunchError, match=r"parameter 'model' .* Mount it in a folder of its own"):
        parameter_view(with_parameter(Path("code"), File(path="/a"), mount), sys.executable, access)


def test_a_relative_mount_needs_no_namespace() -> None:
    assert parameter_view(with_parameter(Path("code"), Dir(path="/a"), "model"), sys.executable, {}) == ()


MODEL_SERVER = """
import http.server, os, shutil, sys

remote, local = (os.environ[f"FLYTE_MODEL_LOADER_{end}_MODEL_PATH"] for end in ("REMOTE", "LOCAL"))
shutil.copytree(remote, local, dirs_exist_ok=True)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(" ".join(os.listdir(sys.argv[1])).encode())

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.mark.parametrize("namespaces", [pytest.param(True, marks=pytest.mark.needs("user namespaces")), False])
async def test_streamed_models_do_not_share_the_loaders_folder(house: House, monkeypatch, namespaces: bool) -> None:
    """The parameter, variable and command are those of the vLLM plugin with `stream_model=True`."""

    async def blocked(self: Spawner, folder: str) -> str:
        return "creating a mount namespace: Operation not permitted"

    if not namespaces:
        monkeypatch.setattr(Spawner, "_mount_problem", blocked)
    program = "import flyte.app\napp = flyte.app.AppEnvironment(name='hello')"
    code = bundle(house.root, program=program, engine=MODEL_SERVER)
    with tempfile.TemporaryDirectory(dir="/tmp") as shared:
        folder = f"{shared}/flyte/model"
        env = {**ENDPOINT, "FLYTE_MODEL_LOADER_LOCAL_MODEL_PATH": folder}
        async with house.open(mode="zygote") as backend:
            for app in (HELLO, OTHER):
                (model := house.root / f"model-{app.name}").mkdir()
                (model / f"{app.name}.jinja").touch()
                source = "FLYTE_MODEL_LOADER_REMOTE_MODEL_PATH"
                parameter = Parameter(name="model_path", value=str(model), env_var=source, download=False)
                given = SerializableParameterCollection.from_parameters([parameter]).to_transport
                name, *options = fserve(code, sys.executable, "engine.py", folder)
                await backend.apply(revision(app=app, argv=(name, "--parameters", given, *options), env=env))
                await house.ready(app=app)
            assert [await house.plane.ask(app) for app in (HELLO, OTHER)] == ["hello.jinja", "other.jinja"]
        assert not Path(folder).exists()
