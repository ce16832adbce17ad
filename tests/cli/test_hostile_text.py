"""No command lets users' or visitors' text control a terminal. With a real server, and on a pseudo-terminal."""

import contextlib
import json
import re
import shlex
from collections.abc import Iterator
from urllib.parse import quote

import click
import httpx
import pytest
from click.testing import CliRunner
from tests.support.terminal import Terminal
from tests.support.waiting import until

from wingbeat.apps.local.ports import free_port
from wingbeat.cli.errors import CliError
from wingbeat.cli.root import cli

from .programs.terminal_codes import CODES

ONE_LINE = "\u202e\x9b3Jmarker"
"""For names and reasons in which the server refuses other control characters."""

SHOWS_USERS_TEXT = {
    # The commands run in this order. Each case has its arguments, and a text that it must print.
    "run": [("--name hostile hostile.py main", "marker")],
    "dev": [("hostile.py main", "marker")],
    "watch": [("hostile", "marker")],
    "debug": [("hostile", "marker"), ("{codes}", "")],
    "why": [("hostile", "marker"), ("hostile -o json", "marker"), ("{codes}", "")],
    "runs": [("", "ValueError"), ("-o json", "marker")],
    "results": [("main", "hostile"), ("main -o json", "hostile"), ("main -o csv", "hostile"), ("{codes}", "")],
    "pause": [("--queue q --reason {line}", ""), ("--queue {line}", ""), ("--list", ""), ("--list -o json", "")],
    "status": [("", "ready"), ("-o json", "pauses")],
    "resume": [("--queue q", ""), ("--queue {line} -o json", "")],
    "triggers": [("", "hourly"), ("-o json", "hourly"), ("{codes}", "")],
    "backfill": [("", ""), ("{codes} --from 2020-01-01 --to 2020-01-02 --dry-run", "")],
    "usage": [("", "hostile.main")],
    "prune": [("{codes} --dry-run", "")],
    "apps": [("", "marker"), ("-o json", "marker")],
    "apps list": [("", "marker")],
    "apps show": [("crash", "marker"), ("crash -o json", "marker")],
    "apps logs": [("echo", "marker")],
    "apps wait": [("crash", "marker"), ("crash --json", "marker")],
    "apps traffic": [("echo --tag {codes}=1", "")],
    "apps open": [("{codes}", "")],
    "apps restart": [("{codes}", "")],
    "apps rollback": [("{codes}", "")],
    "apps stop": [("crash", "stopped")],
    "apps start": [("crash", "marker")],
    "apps keys add": [("{codes}", "")],
    "apps keys": [("", "")],
    "apps keys remove": [("{codes}", "")],
    "images list": [("", "")],
    "images show": [("{codes}", "")],
    "images freeze": [("{codes}", "")],
    "images prune": [("--dry-run", "")],
}
WITH_AUTH = {
    "users add": [("{codes} --folder {folder}/1", "")],
    "users add-key": [("{codes} --folder {folder}/2", "")],
    "users set-role": [("{codes} viewer", "")],
    "users revoke": [("{codes}", "")],
    "users remove": [("{codes}", "")],
    "users": [("", "")],
    "users list": [("", "")],
    "users audit": [("", "marker"), ("-o json", "marker")],
}
ONLY_THE_OPERATORS_TEXT = {
    # Besides the server's log, which tests/server/test_logging.py covers.
    *("up", "init", "stop", "config", "doctor", "version", "backup", "restore", "reset", "users sso-config"),
    "images",  # Only its help.
    *("install", "serve", "controller", "manifests", "preflight", "handback"),
    *("projects", "projects manifests", "projects policy"),
}
ON_A_TERMINAL = ("run", "dev", "watch", "debug", "apps logs")
"""These stream, and ask whether they have a terminal."""

OUR_COLOURS = re.compile(r"\x1b\[(?:(?:[012]|3[1-6]|90);?)+m")
OUR_REDRAWING = re.compile(r"\x1b\[\?25[hl]|\r(?:\x1b\[2K\x1b\[1A)*\x1b\[2K|\r(?:\x1b\[1A\x1b\[2K)+")
CONTROLS = re.compile(".{0,40}[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e].{0,40}")


def commands(group: click.Group, prefix: str = "") -> Iterator[str]:
    context = click.Context(group)
    for name in group.list_commands(context):
        yield prefix + name
        if isinstance(command := group.get_command(context, name), click.Group):
            yield from commands(command, f"{prefix}{name} ")


def test_every_command_is_tried_with_hostile_text_or_prints_none():
    assert sorted(commands(cli)) == sorted([*SHOWS_USERS_TEXT, *WITH_AUTH, *ONLY_THE_OPERATORS_TEXT])


@pytest.fixture(scope="module")
def server(either_server):
    """With a trigger, an app that a visitor has called and one that crashes."""
    server = either_server
    server.env["ECHO_PORT"] = str(free_port())
    server.flyte("deploy", "hostile.py", "env")
    server.flyte("serve", "hostile.py", "echo")
    server.flyte("serve", "hostile.py", "crash", check=False)
    url = json.loads(server.run("wingbeat", "apps", "show", "echo", "-o", "json").out)["url"]
    httpx.get(f"{url}/?q={quote(CODES)}", trust_env=False, timeout=60).raise_for_status()
    until(lambda: "marker" in server.run("wingbeat", "apps", "logs", "echo").out, 60, "the request is logged")
    return server


def on_a_terminal(server, words: list[str]) -> tuple[int, str]:
    with Terminal(["wingbeat", *words], server.env, server.programs, columns=200) as terminal:
        if words[0] == "dev":
            terminal.until(lambda text: "Waiting for a save" in text)
            terminal.type("q")
        elif words[:2] == ["debug", "hostile"]:
            terminal.until(lambda text: text.endswith("(Pdb)"))
            terminal.type("print(text)\rq\r")
        return terminal.wait(), terminal.written.decode().replace("\r\n", "\n")


def in_this_process(server, words: list[str]) -> tuple[int, str]:
    """Much quicker. With `color`, Click keeps codes as it does for a terminal."""
    with contextlib.chdir(server.programs), CliRunner().isolation(env=server.env, color=True) as (_, _, both):
        try:
            cli(words, prog_name="wingbeat")
        except CliError as error:
            error.show()
            code = error.exit_code
        except SystemExit as exit:
            code = exit.code
        return code, both.getvalue().decode()


@pytest.mark.client
def test_no_command_passes_on_terminal_codes(server, tmp_path):
    texts = {"codes": shlex.quote(CODES), "line": ONE_LINE, "folder": tmp_path}
    passed_on = {}
    for command, cases in (SHOWS_USERS_TEXT | (WITH_AUTH if "--auth" in server.options else {})).items():
        for arguments, expected in cases:
            words = shlex.split(f"{command} {arguments.format(**texts)}")
            code, written = (on_a_terminal if command in ON_A_TERMINAL else in_this_process)(server, words)
            assert code in (0, 1, 2) and "Usage:" not in written, (words, written)
            assert expected in written and written.strip(), (words, written)
            theirs = OUR_COLOURS.sub("", written)
            if command in ("run", "dev", "watch", "debug"):
                theirs = OUR_REDRAWING.sub("", theirs)
            if found := CONTROLS.search(theirs):
                passed_on[f"{command} {arguments}"] = found[0]
    assert passed_on == {}


@pytest.mark.client
def test_a_pipe_gets_the_same_text_and_json_has_the_exact_one(server):
    done = server.run("wingbeat", "run", "--json", "hostile.py", "main", check=False)
    assert "marker" in done.err and not CONTROLS.search(done.text)
    assert json.loads(done.out)["failures"][0]["inputs"] == {"text": CODES}
    logs = server.run("wingbeat", "apps", "logs", "echo").out
    assert re.search(r"/\?q=.*marker", logs) and not CONTROLS.search(logs)
