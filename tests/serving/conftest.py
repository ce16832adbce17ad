"""The SDK's real app classes and plugins, llama.cpp and code-server. Run these tests with `.ci/run serving`."""

import os
from importlib import metadata
from pathlib import Path

import pytest
from serving_environment import code_server, environment, llama_server
from tests.auth.conftest import Team
from tests.serving import hub
from tests.support.server import Server

import wingbeat


class Serving:
    """Tasks and `flyte` use the environment that has the SDK's extras. The client also has Wingbeat's plugin."""

    programs = Path(__file__).with_name("programs")

    def prepare(self, *options):
        self.bin, self.plugin = environment() / "bin", self.home / "plugin"
        self.plugin.mkdir()
        (points,) = (file for file in metadata.files("wingbeat") if file.name == "entry_points.txt")
        for folder in (points.locate().parent, Path(wingbeat.__file__).parent):
            (self.plugin / folder.name).symlink_to(folder)
        self.env.pop("PYTHONDONTWRITEBYTECODE", None)
        self.env["PATH"] += os.pathsep.join(["", str(llama_server().parent), str(code_server().parent)])
        self.options += ("--python", str(self.bin / "python"), "--pass-env", "PATH,HF_ENDPOINT", *options)

    def command(self, *args, user=""):
        config = self.home / user / "config.yaml" if user else self.data / "flyte.yaml"
        return [str(each) for each in (self.bin / "python", self.bin / "flyte", "--config", config, *args)]

    def variables(self, user=""):
        trust = {"SSL_CERT_FILE": str(self.home / user / "ca-bundle.pem")} if user else {}
        return {"PYTHONPATH": str(self.plugin), **trust}

    def flyte(self, *args, user="", **options):
        return self.run(*self.command(*args, user=user), **{"timeout": 280, **self.variables(user), **options})

    def app(self, name):
        return f"http://127.0.0.1:{self.port + 1}/_app/default/development/{name}"


class Laptop(Serving, Server):
    pass


class Shared(Serving, Team):
    def key(self, user):
        return (self.home / user / "key").read_text().strip()


@pytest.fixture(scope="session")
def web(tmp_path_factory):
    with hub.serving(tmp_path_factory.mktemp("web")) as server:
        yield server


@pytest.fixture(scope="session")
def laptop(tmp_path_factory, web):
    """Without authentication, and with one simulated GPU."""
    root = tmp_path_factory.mktemp("laptop")
    server = Laptop(root / "data", root / "home")
    server.prepare()
    server.up(CUDA_VISIBLE_DEVICES="0", HF_ENDPOINT=web.url)
    yield server
    server.stop()


@pytest.fixture(scope="session")
def shared(tmp_path_factory, web):
    """With authentication and sandboxes."""
    server = Shared(tmp_path_factory.mktemp("shared"))
    server.prepare("--isolation", "sandbox", *(f"--share={each().parents[1]}" for each in (llama_server, code_server)))
    server.up("--share-port", str(web.server_port), HF_ENDPOINT=web.url)
    try:
        server.trust(server.data / "auth" / "authority.pem")
        for name, role in {"ada": "runner", "bob": "runner", "vic": "viewer", "amy": "admin"}.items():
            server.wingbeat("users", "add", name, "--role", f"default={role}", "--folder", server.home / name)
        yield server
    finally:
        server.stop()
