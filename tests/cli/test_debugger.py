"""`breakpoint()` and the post-mortem debugger, with the real SDK and server, on a pseudo-terminal."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
from tests.support.debugging import Prompt
from tests.support.server import Server
from tests.support.waiting import until

from .test_dev import is_restored, running

pytestmark = pytest.mark.client


@pytest.fixture(scope="module")
def server(tmp_path_factory, starts_processes) -> Iterator[Server]:
    with running(tmp_path_factory.mktemp("debugger")) as server:
        yield server


@pytest.fixture
def start(server, tmp_path):
    shutil.copy(Path(__file__).with_name("programs") / "stopping.py", tmp_path)

    @contextmanager
    def start(*words: str) -> Iterator[Prompt]:
        with Prompt(["wingbeat", *words], server.env, tmp_path, columns=200) as terminal:
            yield terminal

    return start


def outcome(server: Server, run: str) -> dict:
    return json.loads(server.run("wingbeat", "watch", "--json", run, check=False).out)


def kill(server: Server) -> None:
    (process := psutil.Process(server.pid)).kill()
    until(lambda: not is_alive(process), 30, "the server has exited")


def test_stepping_through_an_async_task_and_its_sync_child(server, start):
    with start("run", "stopping.py", "add", "--n", "5") as terminal:
        assert re.search(r"Debugging add\n> stopping.py\(\d+\)add\(\)\n-> twice = await", terminal.prompt())
        assert "flyte" not in terminal.ask("where")
        assert "Debugging double" in terminal.ask("next")
        assert terminal.ask("p n, result") == "(5, 10)"
        assert "NameError" in terminal.ask("nothing")
        terminal.ask("!result = 100")
        terminal.ask("next")
        terminal.until(lambda text: "│ doubled" in text or not terminal.ask("p 0"))
        terminal.ask("interact", until=">>>")
        assert terminal.ask("result + 1", until=">>>") == "101"
        terminal.ask("\x04")
        kill(server)
        server.up()
        assert re.search(r"(?s)Debugging add\n.*-> return twice \+ n", terminal.ask("continue"))
        terminal.type("next\r")  # It does not lead into the SDK.
        assert terminal.wait() == 0 and is_restored(terminal)
        assert "o0 = 105" in terminal.text
    assert "(Pdb)" not in server.run("wingbeat", "watch", terminal.run).out


def test_a_relaunched_parent_may_stop_in_its_replay(server, start):
    with start("run", "stopping.py", "add", "--n", "5") as terminal:
        terminal.prompt()
        terminal.ask("c")
        server.stop()
        server.up()
        terminal.until(lambda text: "no longer stopped" in text and text.endswith("(Pdb)"))
        while "add" not in terminal.ask("where"):
            terminal.ask("c")
        terminal.ask("import time; time.sleep(1)")
        terminal.type("c\r")
        terminal.until(lambda text: "o0 = 15" in text or (text.endswith("(Pdb)") and terminal.type("c\r")))
        assert terminal.wait() == 0


def test_calls_that_stop_at_once_take_turns_and_quit_ends_the_rest_without_a_retry(server, start):
    with start("run", "stopping.py", "fan_out", "--count", "3") as terminal:
        terminal.prompt()
        seen = []
        for last in (False, False, True):
            seen.append(int(terminal.ask("p n")))
            terminal.ask("!result = -n")
            terminal.type("c\r") if last else terminal.ask("c")
        assert terminal.wait() == 0 and sorted(seen) == [0, 1, 2]
        assert "o0 = [0, -1, -2]" in terminal.text
    with start("run", "stopping.py", "fan_out", "--count", "3") as terminal:
        terminal.prompt()
        terminal.type("q\r")
        assert terminal.wait() == 1 and terminal.text.count("(Pdb)") == 1
        assert "the debugger was closed while the task was stopped at stopping.py:" in terminal.text
        assert (
            "attempt 2" not in terminal.text and "bdb.py" not in terminal.text and "wingbeat debug" not in terminal.text
        )


def test_a_debugged_result_is_neither_a_cache_hit_nor_recovered(server, start, tmp_path):
    (stop := tmp_path / "stop").touch()
    arguments = ("--env", f"STOP_FILE={stop}", "stopping.py", "above_caches", "--n", "1")
    with start("run", *arguments) as terminal:
        terminal.prompt()
        terminal.ask("!n = 99")
        terminal.type("c\r")
        assert terminal.wait() == 0 and "o0 = 99" in terminal.text
    stop.unlink()
    reuse = ("--recover", terminal.run, "--reuse", "cached_caller", "--reuse", "cached")
    recovered = server.run("wingbeat", "run", *reuse, *arguments, cwd=tmp_path).out
    assert "`cached` ran under the debugger" in recovered and "o0 = 1\n" in recovered
    again = server.run("wingbeat", "run", *arguments, cwd=tmp_path).out
    assert "o0 = 1\n" in again and re.search("cached_caller.*cached", again)


def test_a_changed_global_of_a_reusable_worker_reaches_no_other_run(server, start, tmp_path):
    with start("run", "stopping.py", "in_worker", "--stop") as terminal:
        terminal.prompt()
        terminal.ask("!globals()['OFFSET'] = 100")
        terminal.type("c\r")
        assert terminal.wait() == 0 and "o0 = [101, 102]" in terminal.text
    assert "o0 = [1, 2]" in server.run("wingbeat", "run", "stopping.py", "in_worker", cwd=tmp_path).out


@pytest.mark.parametrize("isolation", ["host", pytest.param("sandbox", marks=pytest.mark.needs("sandboxes"))])
def test_only_the_owner_of_a_run_and_admins_attach_and_no_secret_is_shown(tmp_path, starts_processes, isolation):
    (project := tmp_path / "project").mkdir()
    shutil.copy(Path(__file__).with_name("programs") / "stopping.py", project)
    with running(tmp_path, "--auth", "--isolation", isolation) as server:
        server.flyte("create", "secret", "token", "--value", "s3cret0value")
        users = {"ada": "runner", "bob": "runner", "viewer": "viewer", "boss": "admin"}
        for name, role in users.items():
            server.run("wingbeat", "users", "add", name, "--role", role, cwd=server.home)

        def start(user: str, *words: str) -> Prompt:
            folder = server.home / f"wingbeat-{user}"
            login = server.run("bash", "-c", f"source '{folder}/activate'; env -0").out
            env = dict(each.split("=", 1) for each in login.split("\0") if each)
            return Prompt(["wingbeat", *words], env | {"WINGBEAT_DATA_DIR": str(folder)}, project, columns=200)

        with start("ada", "run", "stopping.py", "secretive") as terminal:
            terminal.prompt()
            assert terminal.ask("p token, len(token)") == "('***', 12)"
            for user, refusal in (("viewer", "needs the runner role"), ("bob", "only ada, who started")):
                with start(user, "watch", terminal.run) as other:
                    assert "(Pdb)" not in other.until(lambda text, refusal=refusal: refusal in text)
            request = {"project": "default", "domain": "development", "run": terminal.run}
            terminal.ask("import httpx; address, _, key = os.environ['_U_EP_OVERRIDE'].partition('/wbt_')")
            terminal.ask("url, login = f'http://{address.rpartition(\"/\")[2]}/wingbeat/debugger', 'Bearer wbt_' + key")
            as_task = terminal.ask(f"httpx.post(url, json={request}, headers={{'authorization': login}}).text")
            assert "only ada, who started" in as_task
            with start("boss", "watch", terminal.run) as other:
                other.prompt()
                other.type("c\r")
                assert other.wait() == 0
            assert terminal.wait() == 0 and "o0 = 12" in terminal.text
        assert "len(token)" not in server.log() + server.run("wingbeat", "watch", terminal.run).out


def test_a_thread_of_the_task_can_stop(start):
    with start("run", "stopping.py", "threaded") as terminal:
        assert "work()" in terminal.prompt()
        terminal.ask("!n = 8")
        terminal.type("c\r")
        assert terminal.wait() == 0 and "o0 = 8" in terminal.text


def test_without_a_terminal_the_task_fails_with_advice_even_if_it_catches_the_error(server, start, tmp_path):
    def run(task: str, *options: str):
        return server.run("wingbeat", "run", *options, "stopping.py", task, cwd=tmp_path, check=False)

    done = run("careless")
    assert done.code == 1 and "no terminal is attached. Remove the `breakpoint()`, or start the run" in done.out
    assert "call breakpoint() inside a task" in run("old_style").out
    assert 'o0 = "went on"' in run("careless", "--env", "PYTHONBREAKPOINT=0").out


@pytest.mark.parametrize("command", ["run", "dev"])
@pytest.mark.parametrize("how", ["ctrl-c", "hangup"])
def test_leaving_a_prompt_ends_the_task_and_all_processes(server, start, command, how):
    with start(command, "stopping.py", "double", "--n", "1") as terminal:
        terminal.prompt()
        run, children = terminal.run, psutil.Process(terminal.process.pid).children(recursive=True)
        if how == "ctrl-c":
            terminal.type("\x03")
            assert terminal.wait() == 130 and is_restored(terminal)
        else:
            terminal.hang_up()
            terminal.process.wait(60)
        until(lambda: not any(is_alive(each) for each in children), 30, "the rounds have exited")
    failure = outcome(server, run)["failures"][0]
    assert failure["attempts"] == 1 and re.search("debugger was closed|no terminal is attached", failure["error"])


def is_alive(process: psutil.Process) -> bool:
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_an_abort_from_elsewhere_closes_the_prompt(server, start):
    with start("run", "stopping.py", "add", "--n", "1") as terminal:
        terminal.prompt()
        server.flyte("abort", "run", terminal.run)
        assert terminal.wait() == 1 and is_restored(terminal)
        assert "The task is no longer stopped here." in terminal.text and "aborted" in terminal.text


def test_dev_leaves_its_keys_to_the_prompt_and_runs_a_save_afterwards(start, tmp_path):
    with start("dev", "stopping.py", "double", "--n", "4") as terminal:
        terminal.prompt()
        assert terminal.ask("a") == "n = 4"
        source = tmp_path / "stopping.py"
        source.write_text(source.read_text().replace("    result = 2 * n\n    breakpoint()\n", "    result = 3 * n\n"))
        assert "--Return--" in terminal.ask("r")
        terminal.type("c\r")
        terminal.until(lambda text: re.search(r"(?s)o0 = 8\n.*Round 2: stopping.py changed.*o0 = 12\nWaiting", text))
        terminal.type("q")
        assert terminal.wait() == 0 and is_restored(terminal)


def test_one_key_of_dev_opens_the_failed_call_and_the_next_round_recovers_the_failed_run(start, tmp_path):
    with start("dev", "stopping.py", "shares") as terminal:
        terminal.until(lambda text: "Waiting for a save. d: debug share," in text)
        terminal.type("d")
        assert re.search(r"ZeroDivisionError: .*\n> stopping.py.*share\(\)\n-> return spare / parts", terminal.prompt())
        assert terminal.ask("p total, parts, spare") == "(9, 0, 8)"
        terminal.type("c\r")
        terminal.until(lambda text: text.count("Waiting for a save") == 2)
        source = tmp_path / "stopping.py"
        source.write_text(source.read_text().replace("(9, 0)", "(9, 2)"))
        text = terminal.until(lambda text: "o0 = 6.0" in text)
        assert f"Plan for recovering {terminal.run}" in text and text.count("Debugging") == 1


def test_the_debug_command_opens_a_failed_trace_and_reuses_the_calls_before_it(server, start):
    with start("run", "stopping.py", "traced") as failed:
        assert failed.wait() == 1 and re.search(rf"wingbeat debug .*{failed.run}", failed.text)
    with start("debug", failed.run) as terminal:
        assert "-> return int(text)" in terminal.prompt()
        assert terminal.ask("text") == "'seven'"
        assert "traced()" in terminal.ask("where")
        terminal.type("\x04")
        assert terminal.wait() == 0 and re.search("share +reused", terminal.text)
    assert "needs a terminal" in server.run("wingbeat", "debug", failed.run, check=False).err
    assert "not found" in server.run("wingbeat", "debug", "nothing", check=False).err
