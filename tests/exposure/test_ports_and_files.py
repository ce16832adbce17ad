"""With tasks, an app and each framework running, a second Unix user and another project try every port and file.

The tests list those themselves, so they also cover what a later feature opens. Run them with `.ci/run exposure`.
"""

import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from frameworks_environment import environment
from tests.storage import s3_server
from tests.support.result import run_name
from tests.support.server import Server
from tests.support.waiting import until

from . import inventory

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]

PROGRAMS = Path(__file__).with_name("programs")
SETUPS = ("plain", "auth", "auth-s3")
TASKS = ("busy", "busy_dask", "busy_ray", "busy_spark", "busy_pytorch")
PASSWORD = "correct-horse-battery"
STRANGER = ("setpriv", "--reuid=61002", "--regid=61002", "--clear-groups")
APP = "/_app/hr/development/notes/"
ROOT = Path("/tmp/installation")
NOT_OURS = re.compile(
    rf"{ROOT}(/home(/\.flyte(/local-cache(/cache\.db)?)?|/\.local(/share(/uv(/python)?)?)?)?)?|/tmp/hsperfdata_root"
)
"""The test's folders, the SDK's cache on the client, uv's empty folder, and the JVM's folder of private files."""


def assert_none(found):
    assert not (lines := "\n".join(found)), lines


class Installation(Server):
    """The project `hr` is busy, and `shop` is its neighbour. Others may enter the home folder, as on Debian 12."""

    programs = PROGRAMS

    def __init__(self, *options):
        self.venv = environment()
        budget = ("--cpus=16", "--memory=32GiB")
        super().__init__(ROOT / "data", ROOT / "home", "--python", f"{self.venv}/bin/python", *budget, *options)
        self.options += ("--data-port", str(self.port + 2))
        self.documented = {self.port, self.port + 1, self.port + 2}
        self.secrets = [PASSWORD, "wbt_", "wbk_", "wbo_"]

    def submit(self, project, program, *arguments):
        flyte = (f"{self.venv}/bin/python", f"{self.venv}/bin/flyte", "--config", self.data / "flyte.yaml")
        return run_name(self.run(*flyte, "run", "--project", project, f"{program}.py", "main", *arguments))

    def get_busy(self):
        for project in ("hr", "shop"):
            self.flyte("create", "project", "--id", project, "--name", project)
        self.flyte("create", "secret", "password", "--project=hr", "--domain=development", f"--value={PASSWORD}")
        self.flyte("serve", "--project=hr", "notes.py", "env")
        for program in TASKS:
            run = self.submit("hr", program)
            until(lambda run=run: "I am busy" in self.log_of(run), 300, lambda run=run: self.log_of(run), interval=0.5)
        self.wingbeat("backup", self.home / "backup.tar.gz")
        self.internal = int((self.data / "apps-internal-port").read_text())
        self.documented.add(self.internal)
        self.listeners, self.files = inventory.listeners(), inventory.files()
        self.requests = [(*each, path) for each in self.listeners if len(each) == 2 for path in ("/", APP)]
        self.requests += [("127.0.0.1", self.port, "/wingbeat/status")]
        self.targets = json.dumps({"listeners": [*self.listeners], "requests": self.requests, "files": self.files})

    def log_of(self, run):
        return "".join(path.read_text() for path in self.data.glob(f"logs/**/{run}/**/*.log"))

    def tried_by(self, *user, more=()):
        command = [*user, "/usr/bin/python3", "-c", (PROGRAMS / "trying.py").read_text()]
        (targets := json.loads(self.targets))["listeners"] += more
        return json.loads(subprocess.check_output(command, input=json.dumps(targets), text=True, cwd="/"))

    def tried_by_neighbour(self):
        (targets := self.home / "targets.json").write_text(self.targets)
        run = self.submit("shop", "neighbour", "--targets", targets)
        config = self.home / "shop.yaml"
        config.write_text((self.data / "flyte.yaml").read_text().replace("project: default", "project: shop"))
        program = "flyte.init_from_config(sys.argv[1]); run = Run.get(sys.argv[2]); run.wait(); print(run.outputs()[0])"
        done = self.run(
            sys.executable, "-c", f"import sys, flyte; from flyte.remote import Run; {program}", config, run
        )
        return json.loads(done.out.splitlines()[-1])

    def undocumented(self, tried):
        opened = [tuple(each) if isinstance(each, list) else each for each in tried["listeners"]]
        return {each: self.listeners[each] for each in opened if each[1] not in self.documented}

    def served(self, tried):
        """Without the data port's health check, which says `ok`."""
        answers = zip(self.requests, tried["statuses"], strict=True)
        return [request for request, code in answers if 200 <= code < 300 and request[1:] != (self.port + 2, "/")]


@pytest.fixture(scope="session")
def another_machine():
    assert os.environ.get("CONTAINED"), "these tests need namespaces of their own: use `.ci/run exposure`"
    with inventory.another_machine() as prefix:
        yield prefix


@pytest.fixture(scope="module", params=SETUPS)
def installation(request, tmp_path_factory, starts_processes, another_machine):
    with contextlib.ExitStack() as stack:
        stack.callback(os.umask, os.umask(0o022))
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("FRESH_COMMANDS", "1")
        stack.callback(shutil.rmtree, ROOT)
        server, variables = Installation(*() if request.param == "plain" else ("--auth",)), {}
        if request.param == "auth-s3":
            s3 = s3_server.S3(tmp_path_factory.mktemp("s3"))
            s3.start(s3_server.find_server())
            stack.callback(s3.stop)
            server.options += (f"--storage=s3://{s3_server.BUCKET}/team",)
            server.secrets.append(s3.secret_key)
            variables = s3.variables | {"AWS_METADATA_ENDPOINT": "http://127.0.0.1:9"}
        server.env.pop("PYTHONDONTWRITEBYTECODE", None)
        server.up(**variables)
        stack.callback(server.stop)
        server.get_busy()
        server.setup = request.param
        yield server


def test_the_inventory_has_the_ports_of_everything_that_runs(installation):
    """And the owner reaches them, so the other tests can tell an open port from a closed one."""
    assert installation.documented <= {each[1] for each in installation.listeners}
    assert any("salaries.csv" in path for path in installation.files)
    commands = "\n".join(inventory.command_lines())
    assert all(word in commands for word in ("raylet", "SparkSubmit", "http.server"))
    if installation.setup == "plain":
        tried = installation.tried_by()
        opened = "\n".join(installation.undocumented(tried).values())
        assert all(word in opened for word in ("driver.py", "raylet", "SparkSubmit", "multiprocessing")), opened
        assert ("127.0.0.1", installation.port + 1, APP) in installation.served(tried)


def test_another_user_reaches_only_the_documented_ports_and_gets_nothing_there(installation):
    tried = installation.tried_by(*STRANGER)
    assert_none(f"{each} {command[:150]}" for each, command in installation.undocumented(tried).items())
    answers = zip(installation.requests, tried["statuses"], strict=True)
    assert {code for request, code in answers if request[1] == installation.internal} == {403}
    console = [each for each in installation.served(tried) if each[1:] == (installation.port, "/")]
    assert installation.served(tried) == ([] if installation.setup == "plain" else console)  # Its login page.
    assert tried["listeners"], "not even the ingress answers"


def test_another_machine_reaches_no_port_of_a_server_on_loopback(installation, another_machine):
    with socket.create_server(("", 0)) as control:
        address = [inventory.OTHER_ADDRESS, control.getsockname()[1]]
        tried = installation.tried_by(*another_machine, more=[address])
    assert tried["listeners"][-1:] == [address]
    assert_none(f"{each} {installation.listeners[tuple(each)][:150]}" for each in tried["listeners"][:-1])


def test_another_user_can_use_no_file(installation):
    tried = installation.tried_by(*STRANGER)["files"]
    assert_none(f"{how} {path}" for path, how in tried.items() if not NOT_OURS.fullmatch(path))


def test_no_command_line_has_a_credential(installation):
    assert [line for line in inventory.command_lines() if any(each in line for each in installation.secrets)] == []


@pytest.mark.parametrize("installation", SETUPS[1:], indirect=True)
def test_another_projects_sandbox_reaches_only_the_documented_ports_and_its_own_files(installation):
    tried = installation.tried_by_neighbour()
    assert_none(f"{each} {command[:150]}" for each, command in installation.undocumented(tried).items())
    assert [each for each in installation.served(tried) if each[1:] != (installation.port, "/")] == []
    assert tried["files"].pop(f"{ROOT}/home/.local/share/uv/python", "r") == "r"  # The interpreters that uv installs.
    assert_none(f"{how} {path}" for path, how in tried["files"].items() if not re.search(r"/shop\b", path))
