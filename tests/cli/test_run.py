"""`wingbeat run`, `watch`, `runs` and the ending of `why`, with the real SDK and one server."""

import json
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.support.commands import start_command
from tests.support.server import Server
from tests.support.terminal import Terminal
from tests.support.waiting import until

pytestmark = pytest.mark.client
PROGRAM = Path(__file__).with_name("programs") / "followed.py"


class Project(Server):
    """Nothing is configured but the data folder and the ports."""

    def __init__(self, root: Path) -> None:
        super().__init__(root / "data", root / "home")
        self.programs = root / "my project"
        self.programs.mkdir()
        shutil.copy(PROGRAM, self.programs)
        ports = {"WINGBEAT_PORT": str(self.port), "WINGBEAT_APPS_PORT": str(self.port + 1)}
        self.env |= {"WINGBEAT_DATA_DIR": str(self.data), **ports}

    def shell(self, line: str, **options):
        return self.run(*shlex.split(line), check=False, **options)

    @contextmanager
    def background(self, line: str, log: Path):
        with log.open("w") as output:
            command = shlex.split(line)
            process = start_command(command, env=self.env, cwd=self.programs, stdout=output, stderr=subprocess.STDOUT)
        try:
            yield process
        finally:
            process.kill()
            process.wait()


@pytest.fixture(scope="module")
def project(tmp_path_factory, starts_processes) -> Iterator[Project]:
    project = Project(tmp_path_factory.mktemp("run"))
    try:
        project.first = project.shell("""wingbeat run --json --name first followed.py total --cities '["Rome"]'""")
        yield project
    finally:
        project.stop()


def shows(log: Path, text: str) -> str:
    return until(lambda: text in (printed := log.read_text()) and printed, 100, lambda: f"{text}\n{log.read_text()}")


def test_the_first_run_starts_the_server_and_prints_only_its_complete_result_as_json(project):
    done = project.first
    assert done.code == 0, done.text
    result = json.loads(done.out)
    assert result["outputs"] == {"o0": {"prices": [1], "range": list(range(150))}}
    assert (result["run"], result["phase"], result["continue"]) == ("first", "succeeded", None)
    assert done.err.startswith("Started the local server")
    assert "\nimported\nimported below Python\n" in done.err
    assert "\nclean | [bold]Rome[/nothing] in attempt" in done.err and "\x1b" not in done.text


@pytest.mark.parametrize(
    ("task", "first", "frames"),
    [("convert", "convert", ["convert", "<module>"]), ("traced", "look_up", ["traced", "look_up"])],
)
def test_a_quoted_traceback_or_a_trace_does_not_hide_the_failing_line(project, task, first, frames):
    shutil.copy(PROGRAM.with_name("indirect.py"), project.programs)
    (failure,) = json.loads(project.shell(f"wingbeat run --json indirect.py {task}").out)["failures"]
    assert (failure["task"], re.findall(r", line \d+, in (.*)", failure["traceback"])) == (first, frames)


def test_a_failure_ends_with_its_task_inputs_traceback_and_the_command_to_continue(project, tmp_path):
    inputs = ["--cities", '["Rome", "Paris"]', "--note", "it's $HOME\n\x1b[2J"]
    done = project.run("wingbeat", "run", "--name=broken", "-e", "A=b c", "followed.py", "total", *inputs, check=False)
    assert done.code == 1 and "Started the local server" not in done.out
    stream, _, ending = done.out.partition("\nFailed first: clean (broken/")
    assert len(re.findall(r"^clean\S* \| \[bold]Paris", stream, re.M)) == 2
    assert "attempt 1 failed and is retried: KeyError: 'Paris'" in stream
    assert "Traceback" not in stream and "[flyte]" not in stream
    assert 'after 2 attempts\nInputs:\n  city = "Paris"\nTraceback' in ending
    assert re.findall(r'File "(.*)", line \d+, in (.*)', ending) == [("followed.py", "clean"), ("followed.py", "price")]
    line = ending.splitlines()[-1].strip()
    words = subprocess.run(["bash", "-c", f"printf '%s\\0' {line}"], capture_output=True, text=True).stdout.split("\0")
    assert words[:-1] == ["wingbeat", "run", "--recover", "broken", "--env", "A=b c", "followed.py", "total", *inputs]

    assert ending in project.shell("wingbeat why broken").out
    watched = project.shell("wingbeat watch broken")
    assert watched.code == 1 and watched.out.endswith(ending)
    assert f"cd '{project.programs}' && {line}" in project.shell("wingbeat why broken", cwd=tmp_path).out
    elsewhere = json.loads(project.shell("wingbeat why broken -o json", HOME=str(tmp_path)).out)["result"]
    assert elsewhere["continue"] == line.replace(" --env 'A=b c'", "")
    assert elsewhere["failures"][0]["inputs"] == {"city": "Paris"}

    assert re.search(r"\nbroken +followed.total +failed .* KeyError: 'Paris'\n", project.shell("wingbeat runs").out)
    with Terminal(["wingbeat", "runs", "--search=broken"], project.env, project.programs, columns=68) as terminal:
        assert terminal.wait() == 0 and re.search(r"(?m)^broken .*\n  KeyError: 'Paris'$", terminal.text), terminal.text
    failed = json.loads(project.shell("wingbeat runs --phase failed --search broken -o json").out)
    assert [each["run"] for each in failed] == ["broken"]


def test_the_printed_command_continues_the_run_with_the_fix(project, tmp_path):
    source = PROGRAM.read_text().replace("[await clean(city) for city in cities]", "[await clean(cities[0]) / 0]")
    (tmp_path / "fixed.py").write_text(source)
    failed = project.shell("""wingbeat run --json --name bug fixed.py total --cities '["Rome"]'""", cwd=tmp_path)
    (tmp_path / "fixed.py").write_text(source.replace(" / 0]", "]"))
    done = project.shell(json.loads(failed.out)["continue"], cwd=tmp_path)
    assert done.code == 0 and "\nclean: reused\n" in done.out and "clean |" not in done.out, done.text
    assert "\nReused from bug: clean\n" in done.out
    name = re.search(r"^Run (\w+):", done.out, re.M)[1]
    assert "\nReused from bug: clean\n" in project.shell(f"wingbeat why {name}").out


def test_a_signal_detaches_and_watch_follows_through_a_crash_without_losing_or_repeating_lines(project, tmp_path):
    log = tmp_path / "log"
    with project.background(f"wingbeat run --name counted followed.py counters --folder {tmp_path}", log) as process:
        shows(log, "a 1.9")
        process.send_signal(signal.SIGTERM)
        assert process.wait(60) == 143
    assert "Follow it:  wingbeat watch counted\n" in log.read_text()
    with project.background("wingbeat watch counted", log) as process:
        shows(log, "a 1.9")
        shows(log, "b 1.9")
        project.run("kill", "-9", str(project.pid))
        shows(log, "The server is unavailable")
        (tmp_path / "1").touch()
        until(lambda: (tmp_path / "a-2").exists() and (tmp_path / "b-2").exists(), 60, "the tasks print meanwhile")
        project.up()
        for name in "23":
            (tmp_path / name).touch()
        assert process.wait(120) == 0, log.read_text()
    for name in "ab":
        expected = [f"{part}.{number}" for part in (1, 2, 3) for number in range(10)]
        assert re.findall(rf"^count\S* \| {name} (.*)", log.read_text(), re.M) == expected
    assert log.read_text().count("| no line feed\n") == 2 and log.read_text().count("The server is back.") == 1


def test_a_suspended_run_says_how_to_answer_it_and_is_followed_to_its_end(project, tmp_path):
    log = tmp_path / "log"
    with project.background("wingbeat run followed.py approve", log) as process:
        shows(log, "approve: suspended")
        answer = re.search(r"waiting for a signal; answer with: (.*)", shows(log, "answer with: "))[1]
        assert project.shell(f"{answer} true").code == 0
        assert process.wait(120) == 0, log.read_text()
    assert log.read_text().count("approve | answered True") == 1 and log.read_text().endswith("  o0 = true\n")


def test_a_terminal_of_80_columns_shows_one_tree_below_the_output_until_ctrl_c(project, tmp_path):
    command = ["wingbeat", "run", "--name", "seen", "followed.py", "shards", "--folder", str(tmp_path)]
    with Terminal(command, project.env, project.programs) as terminal:
        text = terminal.until(lambda text: "3/4" in text and "50%" in text and text.count("│ shard ") == 4)
        assert re.search(r"\n● shards +\d.*\n└─ ● shard +━{15}─{5} 3/4  1 running\n   └─ ● shard#\d +.*  50%$", text), (
            text
        )
        assert text.count("● shards") == 1 and text.replace("\n", "").count("wide") == 20
        assert terminal.screen.cursor.hidden
        terminal.type("\x03")
        assert terminal.wait() == 130
        assert not terminal.screen.cursor.hidden
        abort = f"flyte --config {project.data}/flyte.yaml abort run seen"
        assert abort.replace(" ", "") in re.sub(r"\s", "", terminal.text)
    with Terminal(["wingbeat", "watch", "seen"], project.env, project.programs) as terminal:
        terminal.until(lambda text: "3/4" in text)
        (tmp_path / "go").touch()
        assert terminal.wait() == 0
        assert re.search(r"\n✓ shards +\d.*\n└─ ✓ shard +━{20} 4/4\n\nRun seen succeeded", terminal.text), terminal.text
        assert terminal.text.endswith("Outputs:\n  o0 = 6") and "●" not in terminal.text


def test_a_deployed_task_is_followed_in_the_domain_that_it_runs_in(project, tmp_path):
    project.flyte("deploy", "followed.py", "env")
    line = f"wingbeat run --name staged --run-domain staging deployed-task followed.count --folder {tmp_path} --name a"
    with project.background(line, log := tmp_path / "log") as process:
        shows(log, "a 1.9")
        process.send_signal(signal.SIGTERM)
        process.wait(60)
    watch, abort = re.findall(r"^\w+ it: +(.*)", log.read_text(), re.M)
    assert project.shell(abort).code == 0
    assert "Run staged aborted" in project.shell(watch).out


def test_an_aborted_run_is_a_failure(project, tmp_path):
    log = tmp_path / "log"
    with project.background(
        f"wingbeat run --name stopped followed.py count --folder {tmp_path} --name a", log
    ) as process:
        shows(log, "a 1.9")
        project.flyte("abort", "run", "stopped", "--reason", "wrong data")
        assert process.wait(120) == 1
    assert re.search("Run stopped aborted after .*: wrong data", log.read_text())


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("run absent.py main", 2, "the file absent.py does not exist"),
        ("run followed.py absent", 2, "followed.py has no task 'absent'\nNext:  wingbeat run followed.py --help"),
        ("run followed.py total", 2, "Missing required parameter(s): --cities"),
        ("run typo.py main", 1, 'typo.py", line 2, in <module>\n    flyte.nothing\nAttributeError'),
        ("run --name first followed.py approve", 1, "the run was not started: A run with the name 'first' already"),
        ("run --local --recover first followed.py total", 2, "--recover continues a run on a server"),
        ("run --json deployed-task no.such", 1, "no.such"),
        ("watch absent", 1, "run 'absent' not found in default/development\nNext:  wingbeat runs"),
    ],
)
def test_what_cannot_run_fails_with_the_reason(project, line, code, message):
    (project.programs / "typo.py").write_text("import flyte\nflyte.nothing\n")
    done = project.shell(f"wingbeat {line}")
    assert (done.code, message in done.err) == (code, True), done.text


def test_a_local_run_needs_no_server_and_has_the_same_exit_codes(project, tmp_path):
    for city, code, outputs in (("Rome", 0, {"o0": 1}), ("Paris", 1, None)):
        line = f"wingbeat run --local --json followed.py clean --city {city}"
        done = project.shell(line, WINGBEAT_DATA_DIR=str(tmp_path / "data"))
        assert (done.code, json.loads(done.out)["outputs"]) == (code, outputs), done.text
    assert not (tmp_path / "data").exists()


def test_a_configured_server_that_is_down_is_not_replaced(project, tmp_path, unused_port):
    shutil.copy(PROGRAM, tmp_path)
    (tmp_path / ".flyte").mkdir()
    config = (project.data / "flyte.yaml").read_text().replace(str(project.port), str(unused_port))
    (tmp_path / ".flyte" / "config.yaml").write_text(config)
    done = project.shell("wingbeat run followed.py approve", cwd=tmp_path, WINGBEAT_DATA_DIR="", HOME=str(tmp_path))
    assert done.code != 0 and str(unused_port) in done.err and "\nNext: " in done.err, done.text
    assert not list(tmp_path.rglob("server.json"))


def test_a_server_that_had_authentication_is_not_started_without_it(project, tmp_path):
    (tmp_path / "flyte.yaml").write_text("admin: {authType: ExternalCommand}")
    done = project.shell("wingbeat run followed.py approve", WINGBEAT_DATA_DIR=str(tmp_path))
    assert done.code == 3 and "wingbeat up --detach --auth" in done.err, done.text
    assert not (tmp_path / "server.log").exists()
