"""Runs each command that Wingbeat can suggest, as a shell would split it.

The server has --auth and a data folder of its own. The project and domain are not its defaults, and the working folder
has no configuration. A new form of command fails a test here until one of the tables below lists it.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from click.testing import CliRunner
from tests.support.commands import run_command
from tests.support.server import Server, user_for
from tests.support.waiting import until

from wingbeat.cli import server as cli_server
from wingbeat.sdk.text import advice
from wingbeat.sdk.text.commands import Selection

from .printed_commands import PROGRAMS, VARIABLE, composed, resolve

SCOPE = advice.Scope("birds", "staging")
IN_SCOPE = ("--project", SCOPE.project, "--domain", SCOPE.domain)
PLACEHOLDER = re.compile(rf"{VARIABLE}|[A-Z/]+(\.py)?")
TYPED = "y\n"
"""The answer to a prompt for a confirmation, a signal or a secret."""

RUN = {
    # In this order. Each form has the values of its variables and placeholders, and a text that it must print.
    "flyte whoami": ("", ""),
    "flyte get project": ("", "birds"),
    "flyte get run": ("", "done"),
    "flyte get action _": ("done", "a0"),
    "flyte get action _ _": ("done a0", "SUCCEEDED"),
    "flyte get io _ _": ("done a0", "o0"),
    "flyte get logs _ _": ("done a0", "counted"),
    "flyte create project --id NAME --name NAME": ("fish fish", "fish"),
    "flyte create secret _": ("token", ""),
    "flyte deploy FILE.py ENV": ("advised.py env", "advised.report"),
    "flyte serve FILE.py ENV": ("advised.py web", "web"),
    "flyte update trigger NAME TASK --deactivate": ("yearly advised.report", ""),
    "flyte signal condition _ _": ("first {first}", ""),
    "flyte abort run _": ("third", "third"),
    "flyte abort run NAME": ("third", "third"),
    "flyte delete local-cache": ("", "Cleared"),
    "wingbeat runs": ("", "done"),
    "wingbeat watch _": ("done", "counted"),
    "wingbeat why _": ("done/a0", "succeeded"),
    "wingbeat why _ --project _ --domain _": ("done birds staging", "succeeded"),
    "wingbeat pause --list": ("", ""),
    "wingbeat backfill TRIGGER --from DATE --dry-run": ("yearly 2020-01-01", "Would start"),
    "wingbeat backfill --cancel ID": ("{backfill}", "ancelled"),
    "wingbeat apps": ("", "web"),
    "wingbeat apps show _": ("web", "web"),
    "wingbeat apps logs _": ("birds/staging/web", ""),
    "wingbeat apps keys add NAME": ("all", ""),
    "wingbeat apps stop NAME": ("web", "stopped"),
    "wingbeat apps start _": ("web", "web"),
    "wingbeat users add NAME": ("bob", "Issued"),
    "wingbeat users add-key NAME": ("cy", "Issued"),
    "wingbeat users add-key _ --folder FOLDER": ("bob second", "Issued"),
    "wingbeat usage": ("", "advised.main"),
    "wingbeat status": ("", "is ready"),
    "wingbeat status --data-dir _": ("{data}", "is ready"),
    "wingbeat config": ("", "data_dir"),
    "wingbeat images list --data-dir _": ("{data}", "No image"),
    "wingbeat backup --force _": ("backup.tar.gz", "Backed up"),
    "wingbeat run _ --help": ("advised.py", "report"),
}
FROM_REAL_MESSAGES = {
    # The last tests below take these from what a command has printed.
    "wingbeat init",
    "wingbeat init --force",
    "wingbeat run FILE.py TASK",
    "wingbeat run --recover _",
    "wingbeat stop",
    "wingbeat up --port _",
    "wingbeat up --detach --data-dir _",
    "wingbeat run --data-dir .. _ main --n 3",
    "wingbeat _",
    "flyte create project --id _ --name _",
    # tests/console/test_commands.py takes this from the console's pages.
    "flyte --config _",
    # test_report_hosts.py takes this from the console's page.
    "wingbeat stop --keep-tasks --data-dir _",
}
STARTS = {
    "wingbeat up": "",
    "wingbeat up --apps-certificate local": "",
    "wingbeat up --data-dir _": "data",
    "wingbeat up --detach": "",
    "wingbeat up --host 127.0.0.1": "",
    "wingbeat up --python _": shlex.quote(sys.executable),
    "wingbeat up _ 127.0.0.1": "--host",
    "wingbeat up --detach --auth": "",
}
AFTER_A_START = {
    "wingbeat doctor": ("", "ready at"),
    "wingbeat doctor --data-dir _": ("data", "ready at"),
    "wingbeat doctor --data-dir _ --storage _": ("data data/storage", "ready at"),
    "wingbeat stop --data-dir _": ("data", "Stopped"),
}
PARSED_ONLY = {
    # They are for Kubernetes.
    "wingbeat projects manifests _ --namespace _ --values FILE": f"birds wingbeat {shlex.quote(__file__)}",
    "wingbeat run --endpoint _ hello.py main": "http://wingbeat:8090",
    # test_debugger.py and test_dev_apps.py run them in a terminal.
    "wingbeat debug _": "done",
    "wingbeat apps stop _": "web",
    # They repeat the user's own arguments.
    "flyte serve": "",
    "wingbeat _ _": "run --cap-resources",
}
HELP_OF = ("up", "serve", "controller", "backup", "restore", "pause", "resume")
"""The values of the variable in `wingbeat _ --help`."""

FIELDS = {
    "run": "done",
    "full_name": "birds/staging/done",
    "queue": "gpu",
    "artifact": "model",
    "version": "1",
    "project": "birds",
    "secret": "-key",
    "app": "web",
    "revision": "latest",
    "user": "dee",
}
ADVICE = {
    # In this order: fields that differ from FIELDS, the values of placeholders, and a text that it must print.
    "LIST_RUNS": ({}, "", "done"),
    "LIST_ACTIONS": ({}, "", "a0"),
    "INSPECT_RUN": ({}, "", "advised.main"),
    "BUILD_LOG": ({}, "", "counted"),
    "RESUME_RUN": ({"full_name": "birds/staging/second"}, "", "second"),
    "RESUME_QUEUE": ({}, "", "gpu"),
    "RESUME_SERVER": ({}, "", "server"),
    "SIGNAL": ({"run": "second", "action": "{second}"}, "true", ""),
    "ABORT_RUN": ({"run": "third"}, "", "third"),
    "ABORT_EXITED_RUN": ({"run": "third"}, "", "third"),
    "RECOVER_RUN": ({}, "", "birds"),
    "LIST_TASKS": ({}, "", "advised.report"),
    "LIST_TRIGGERS": ({}, "", "yearly"),
    "LIST_BACKFILLS": ({}, "", "yearly"),
    "CANCEL_BACKFILL": ({"backfill": "{backfill}"}, "", "ancelled"),
    "DELETE_TRIGGER": ({"trigger": "retired", "task": "advised.report"}, "", "retired"),
    "BACKFILL_HELP": ({}, "", "Usage"),
    "LIST_ARTIFACTS": ({}, "", "model"),
    "LIST_VERSIONS": ({}, "", "model"),
    "INSPECT_ARTIFACT": ({}, "", "model"),
    "LIST_PROJECTS": ({}, "", "birds"),
    "CREATE_PROJECT": ({"project": "bees"}, "", "bees"),
    "UNARCHIVE_PROJECT": ({}, "", "birds"),
    "INSPECT_PROJECT": ({}, "", "birds"),
    "CREATE_SECRET": ({}, "", ""),
    "LIST_SECRETS": ({}, "", "-key"),
    "DELETE_SECRET": ({}, "", "-key"),
    "LIST_APPS": ({}, "", "web"),
    "LIST_ALL_APPS": ({}, "", "web"),
    "START_APP": ({}, "", "birds/staging/web"),
    "INSPECT_APP": ({}, "", "web"),
    "APP_LOG": ({}, "", ""),
    "APP_TRAFFIC": ({}, "", "100 %"),
    "END_SPLIT": ({}, "", "100 %"),
    "ADD_APP_KEY": ({}, "visitor birds/staging/web", ""),
    "LIST_APP_KEYS": ({}, "", "visitor"),
    "LIST_USERS": ({}, "", "dee"),
    "ADD_KEY": ({}, "", "Issued"),
    "ASK_FOR_KEY": ({"user": "eve"}, "", "Issued"),
    "ASK_FOR_USER": ({}, "fay", "Issued"),
    "PRUNE": ({}, "", ""),
    "PRUNE_IMAGES": ({}, "", ""),
    "MANIFESTS_HELP": ({}, "", "Usage"),
    "CLEAR_CACHE": ({}, "", "Cleared"),
    "CHECK_CLIENT": ({}, "", "Flyte"),
}
PARSED_ADVICE = {"DOCTOR"}
FOR_AN_ADMIN = {"ASK_FOR_KEY", "ASK_FOR_USER"}
"""Someone else runs these, in a shell that is set up for the server."""


class Desk(Server):
    """`values` are the names that the server has chosen for the things that the commands are about."""

    def __init__(self, root: Path, *options: str) -> None:
        super().__init__(root / "my data", root / "home", *options)
        self.programs = root / "project"
        self.programs.mkdir()
        shutil.copy(Path(__file__).with_name("programs") / "advised.py", self.programs)
        self.values = {"data": str(self.data)}

    def _type(self, line: str, variables: dict[str, str]) -> tuple[int, str]:
        program, *arguments = shlex.split(line)
        words = [Path(program).name, *arguments]  # By its name, the harness forks it.
        done = run_command(words, env=self.env | variables, cwd=self.programs, input=TYPED, merge_output=True)
        return done.returncode, done.stdout

    def paste(self, line: str) -> str:
        code, output = self._type(line, {})
        assert code == 0, f"{line}\n{output}"
        return output

    def check_all(self, cases: list[tuple[str, str]], **variables: str) -> None:
        """Each command line must succeed, and print the text beside it."""
        problems = []
        for line, expected in cases:
            code, output = self._type(line, variables)
            if code != 0 or expected not in output:
                problems.append(f"$ {line}\nexit code {code}, expected {expected!r} in:\n{output[-600:]}")
        assert not problems, "\n".join(problems)

    def selection(self, variables: dict[str, str], **options: object) -> Selection:
        """That of a command such as `wingbeat runs` with these options, in this folder and shell."""
        with mock.patch.dict(os.environ, self.env | variables, clear=True), contextlib.chdir(self.programs):
            return cli_server.Server(options | SCOPE._asdict(), follow_flyte=True).selection

    def add_user(self, name: str) -> Path:
        folder = self.home / name
        self.wingbeat("users", "add", name, "--role", "admin", "--folder", folder)
        return folder


def paused_condition(desk: Desk, run: str) -> str:
    story = json.loads(desk.wingbeat("why", run, "-o", "json", *IN_SCOPE).out)
    match = re.search(rf"wingbeat why {run}/(\S+)", story["next"])
    return match[1] if match else ""


@pytest.fixture(scope="module")
def desk(tmp_path_factory, starts_processes) -> Iterator[Desk]:
    desk = Desk(tmp_path_factory.mktemp("desk"), "--auth", "--isolation", "host", "--queues", "gpu=1")
    try:
        desk.up()
        desk.flyte("create", "project", "--id", "birds", "--name", "birds")
        for name in ("first", "second", "third"):
            desk.flyte("run", *IN_SCOPE, "--name", name, "advised.py", "ask")
        desk.flyte("run", *IN_SCOPE, "--name", "done", "--follow", "advised.py", "main")
        desk.flyte("deploy", *IN_SCOPE, "advised.py", "env")
        desk.flyte("serve", *IN_SCOPE, "advised.py", "web")
        desk.flyte("create", "artifact", "model", "--version", "1", "--from-file", "advised.py", *IN_SCOPE)
        started = desk.wingbeat("backfill", "yearly", "--from", "2020-01-01", "--detach", "-o", "json", *IN_SCOPE)
        desk.values["backfill"] = json.loads(started.out)["id"]
        desk.wingbeat("backfill", "--cancel", desk.values["backfill"], *IN_SCOPE)
        for name in ("cy", "dee", "eve"):
            desk.add_user(name)
        for name in ("first", "second"):
            desk.values[name] = until(lambda run=name: paused_condition(desk, run), 60, "a condition", interval=0.5)
        yield desk
    finally:
        desk.stop()


def filled(words: list[str], values: str) -> list[str]:
    rest = shlex.split(values)
    result = [rest.pop(0) if PLACEHOLDER.fullmatch(word) else word for word in words]
    assert not rest, (words, values)
    return result


def suggested(desk: Desk, name: str, selection: Selection) -> str:
    """The command in that sentence, as a client shows it."""
    sentence, (own, placeholders, _) = advice.ALL[name], ADVICE[name]
    fields = {field: value.format_map(desk.values) for field, value in (FIELDS | own).items()}
    scope = SCOPE if sentence.scoped or "SECRET" in name else None
    line = advice.adapted(sentence(scope, **fields), selection).removeprefix(f"{sentence.lead}: ")
    words = filled(shlex.split(line), placeholders)
    return shlex.join([*words, "--data-dir", str(desk.data)] if name in FOR_AN_ADMIN else words)


def help_forms() -> set[str]:
    return {form for form in composed() if form.endswith("--help") and form not in RUN}


def test_every_command_is_listed_here():
    assert composed() - help_forms() == {*RUN, *FROM_REAL_MESSAGES, *STARTS, *AFTER_A_START, *PARSED_ONLY}
    assert set(advice.ALL) == {*ADVICE, *PARSED_ADVICE}


def test_the_parsers_accept_the_commands_that_are_not_run():
    lines = [filled(form.split(), values) for form, values in PARSED_ONLY.items()]
    lines += [advice.ALL[name].command().split() for name in PARSED_ADVICE]
    for words in lines:
        if "--cap-resources" in words:
            words += ["advised.py", "main"]
        command, rest = resolve(words)
        assert command is not PROGRAMS[words[0]], words
        if words != ["flyte", "serve"]:
            assert not command.make_context(command.name, rest).args, words


def test_each_suggested_help_exists():
    forms = {form.replace(VARIABLE, verb) for form in help_forms() for verb in HELP_OF}
    for form in forms:
        result = CliRunner().invoke(PROGRAMS["wingbeat"], form.split()[1:], prog_name="wingbeat")
        assert result.exit_code == 0 and result.output.startswith(f"Usage: {form.removesuffix('--help')}"), form


def test_the_commands_that_clients_compose_run(desk):
    selection = desk.selection({}, data_dir=desk.data)
    cases = []
    for form, (values, expected) in RUN.items():
        words = filled(form.split(), values.format_map({key: shlex.quote(x) for key, x in desk.values.items()}))
        line = shlex.join(words) if {"--data-dir", "--help", "local-cache"} & {*words} else selection.command(*words)
        cases.append((line, expected))
    desk.check_all(cases)


def test_the_commands_in_the_servers_messages_run(desk):
    selection = desk.selection({}, data_dir=desk.data)
    desk.check_all([(suggested(desk, name, selection), expected) for name, (_, _, expected) in ADVICE.items()])


@pytest.mark.parametrize("way", ["activated", "named"])
def test_they_reach_the_server_of_a_user_without_its_data_folder(desk, way):
    folder = desk.add_user(way)
    variables = {"SSL_CERT_FILE": str(folder / "ca-bundle.pem")}
    if way == "activated":
        endpoint = re.search("WINGBEAT_ENDPOINT=(.*)", (folder / "activate").read_text())[1]
        variables |= {"FLYTECTL_CONFIG": str(folder / "config.yaml"), "WINGBEAT_ENDPOINT": endpoint}
        selection = desk.selection(variables, endpoint=endpoint)
    else:
        selection = desk.selection(variables, config=folder / "config.yaml")
    lines = {
        suggested(desk, name, selection): ADVICE[name][2] for name in ("LIST_RUNS", "LIST_BACKFILLS", "LIST_USERS")
    }
    lines[selection.command("flyte", "get", "logs", "done")] = "counted"
    lines[selection.command("wingbeat", "why", "done")] = "succeeded"
    assert not any(str(desk.data) in line for line in lines)
    desk.check_all(list(lines.items()), **variables)


def last_command(text: str, start: str) -> str:
    return re.findall(rf"(?:: +|^ +)({start}.*)", text, re.MULTILINE)[-1]


def test_a_refusal_suggests_a_command_for_the_same_server_and_project(desk):
    refusal = desk.wingbeat("pause", "done", *IN_SCOPE, check=False).err
    assert "advised.main" in desk.paste(last_command(refusal, "flyte"))


SECRET_IN_A_CHILD = """
import flyte

keyed = flyte.TaskEnvironment("keyed", secrets="API_KEY")
env = flyte.TaskEnvironment("driver", depends_on=[keyed])

@keyed.task
def child() -> int:
    return 1

@env.task
def main() -> int:
    return child()

@env.task
def own() -> None:
    raise ValueError("no data; try: flyte get run")
"""


def test_the_quick_start_needs_no_init(tmp_path, starts_processes):
    desk = Desk(tmp_path)
    desk.data = desk.home / ".local" / "share" / "wingbeat"
    desk.env |= {"WINGBEAT_PORT": str(desk.port), "WINGBEAT_APPS_PORT": str(desk.port + 1)}
    (desk.programs / "keyed.py").write_text(SECRET_IN_A_CHILD)
    try:
        failed = desk.run("wingbeat", "run", "--name", "keyed", "keyed.py", "main", check=False).text
        explained = desk.run("wingbeat", "why", "keyed").text
        creations = set(re.findall(r"flyte .*create secret .*", failed + explained))
        assert len(creations) == 1, creations
        desk.paste(creations.pop())
        assert "succeeded" in desk.paste(last_command(failed, "wingbeat run --recover"))
        own = json.loads(desk.run("wingbeat", "run", "--json", "keyed.py", "own", check=False).out)
        assert own["error"].endswith("no data; try: flyte get run")
        assert "Stopped" in desk.paste(last_command(failed, "wingbeat stop"))
    finally:
        desk.stop()


def test_the_commands_around_a_start_keep_to_its_data_folder(tmp_path, starts_processes):
    desk = Desk(tmp_path)
    try:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            ports = ("--port", str(taken.getsockname()[1]), "--apps-port", str(desk.port + 1))
            refusal = desk.wingbeat("up", "--detach", *ports, check=False).err
            started = desk.paste(last_command(refusal, "wingbeat up"))
        assert str(desk.data) in started
        folder, _, first = last_command(started, "cd ").partition(" && ")
        assert "succeeded" in desk.run(*shlex.split(first), cwd=Path(shlex.split(folder)[1])).out
        desk.stop()
        desk.paste(last_command(desk.wingbeat("runs", check=False).err, "wingbeat up"))
        run = last_command(desk.paste(last_command(started, "wingbeat init")), "wingbeat run")
        assert "counted" in desk.paste(shlex.join(filled(run.split(), "advised.py main")))
        conflict = desk.wingbeat("init", "--project", "other", check=False).err
        forced = desk.paste(last_command(conflict, "wingbeat init"))
        assert "project other" in forced
        desk.paste(last_command(forced, "flyte"))
        assert "counted" in desk.run("wingbeat", "run", "advised.py", "main").text
        assert str(desk.data) in desk.run("wingbeat", "init", check=False).err
        assert f"doctor --data-dir {shlex.quote(str(desk.data))}" in desk.run("wingbeat", "doctor", check=False).text
        assert "Stopped" in desk.paste(last_command(desk.run("wingbeat", "stop", check=False).out, "wingbeat stop"))
    finally:
        desk.stop()


def test_a_new_users_commands_work_beside_the_projects_own_configuration(tmp_path, starts_processes):
    desk = Desk(tmp_path, "--auth")
    try:
        desk.up()
        desk.wingbeat("init")
        issued = desk.wingbeat("users", "add", "bob").out
        activate, listing = (line.strip() for line in issued.splitlines()[-2:])
        desk.run("bash", "-ec", f"{activate}; {listing}")
    finally:
        desk.stop()


def test_each_suggested_start_serves(tmp_path, starts_processes):
    desk = Desk(tmp_path)
    desk.data = desk.programs / "data"
    desk.env |= {"WINGBEAT_PORT": str(desk.port), "WINGBEAT_APPS_PORT": str(desk.port + 1)}
    desk.env["WINGBEAT_DATA_DIR"] = str(desk.data)
    try:
        for form, values in STARTS.items():
            desk.stop()
            command = filled(form.split(), values)
            server = subprocess.Popen([*user_for(command), *command], env=desk.env, cwd=desk.programs)
            try:
                until(lambda: desk.run("wingbeat", "status", check=False).code == 0, 120, form)
            finally:
                if "--detach" not in form:
                    server.terminate()
                assert server.wait(120) == 0, form
        for form, (values, expected) in AFTER_A_START.items():
            # The exit code of `doctor` depends on the machine.
            assert expected in desk.run(*filled(form.split(), values), check=False).text, form
    finally:
        desk.stop()
