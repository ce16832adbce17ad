"""The error of a notebook's task or app that its image cannot unpickle."""

import gzip
import pickle
import platform
import sys
import traceback
from importlib.metadata import version

import pytest
from flyte._internal.runtime import entrypoints
from flyte.models import CodeBundle
from tests.support.result import run_name
from tests.support.server import Server

PICKLED = "the client pickled this code"
JMESPATH = f"jmespath {version('jmespath')}"


@pytest.fixture(
    scope="module",
    params=[
        pytest.param((), id="fork"),
        pytest.param(("--mode", "spawn"), id="spawn"),
        pytest.param(("--isolation", "sandbox"), id="sandbox", marks=pytest.mark.needs("sandboxes")),
    ],
)
def server(request, tmp_path_factory, base_environment):
    root = tmp_path_factory.mktemp("unpickling")
    server = Server(root / "data", root / "home", *request.param)
    server.up()
    base_environment.link_into(server.data / "images")
    yield server
    server.stop()


def submit(server, name, **options):
    return server.run(sys.executable, "notebook.py", server.data / "flyte.yaml", name, **options)


@pytest.mark.client
@pytest.mark.parametrize("name", ["task", "reusable"])
def test_a_tasks_error_names_the_version_in_its_image(server, name):
    run = run_name(submit(server, name))
    assert server.finish(run)["phase"] == "FAILED"
    why = server.wingbeat("why", run, check=False).flat
    assert f"AttributeError: {PICKLED}" in why and JMESPATH in why and "attribute 'Newer'" in why


@pytest.mark.client
def test_an_apps_status_and_log_name_the_version_in_its_image(server):
    status = submit(server, "app", check=False).flat
    assert PICKLED in status and JMESPATH in status
    assert JMESPATH in server.wingbeat("apps", "logs", "notebook").flat


@pytest.fixture
def load(tmp_path, monkeypatch):
    from wingbeat.sdk import internals
    from wingbeat.sdk.runtime import unpickling

    monkeypatch.setattr(entrypoints, "load_pkl_task", entrypoints.load_pkl_task)
    for _ in range(2):
        unpickling.install("a0")
    assert not internals.problem("unpickling errors")

    def load(content):
        path = tmp_path / "code.pkl.gz"
        if content is not None:
            path.write_bytes(gzip.compress(content))
        return entrypoints.load_pkl_task(CodeBundle(computed_version="1", pkl=str(path), downloaded_path=path))

    return load


@pytest.mark.parametrize(
    ("content", "code", "named"),
    [
        (b"cjmespath.parser\nNewer\n.", "AttributeError", JMESPATH),
        (b"cjmespath.newer\nNewer\n.", "ModuleNotFoundError", JMESPATH),
        (b"cyaml\nsafe_load\n(V[\ntR.", "ParserError", f"PyYAML {version('PyYAML')}"),
        (b"cjmespath.parser\nParser\n(I1\nI2\nI3\ntR.", "TypeError", JMESPATH),
        (b"\x80\x63.", "ValueError", ""),
    ],
    ids=["attribute", "submodule", "library code", "signature", "protocol"],
)
def test_the_error_keeps_its_code_and_names_the_library(load, content, code, named):
    with pytest.raises(Exception, match=PICKLED) as caught:
        load(content)
    message = str(caught.value)
    assert type(caught.value).__name__ == code and str(caught.value.__cause__) in message
    assert f"({', '.join(filter(None, (named, f'Python {platform.python_version()}')))})" in message
    assert message.count(PICKLED) == 1


def test_a_missing_package_may_be_the_users_own_module(load):
    with pytest.raises(Exception, match=PICKLED) as caught:
        load(b"cabsent.frames\nFrame\n.")
    assert type(caught.value).__name__ == "ModuleNotFoundError"
    assert "cloudpickle.register_pickle_by_value(absent)" in str(caught.value)
    assert "".join(traceback.format_exception(caught.value)).count("Traceback") == 1


@pytest.mark.usefixtures("starts_processes")
def test_other_outcomes_are_unchanged(load):
    with pytest.raises(FileNotFoundError):
        load(None)
    assert load(pickle.dumps("task")) == "task"
