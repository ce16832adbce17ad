"""`wingbeat dev` with the real SDK and server, in a terminal and without one."""

import re
import shlex
import shutil
import signal
import sqlite3
import subprocess
import sys
import termios
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import psutil
import pytest
from tests.support.server import Server
from tests.support.terminal import Terminal
from tests.support.waiting import until

pytestmark = pytest.mark.client
KNOBS = "def factor():\n    return 2\n"
PACKAGED = """
import os
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("packaged", include=["../../fees"])


@env.task
def total() -> int:
    files = [*Path(__file__).with_name("prices").iterdir(), *Path("fees").glob("*")]
    return int(os.environ["SHOP"]) * sum(int(each.read_text()) for each in files)


@env.task
def main() -> int:
    return total()
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory, starts_processes) -> Iterator[Server]:
    with running(tmp_path_factory.mktemp("dev")) as server:
        yield server


@contextmanager
def running(root: Path, *options: str) -> Iterator[Server]:
    server = Server(root / "data", root / "home", *options)
    server.env["WINGBEAT_DATA_DIR"] = str(server.data)
    try:
        server.up()
        yield server
    finally:
        server.stop()


class Desk:
    """A project, and what one `wingbeat dev` in it has printed."""

    read: Callable[[], str]

    def __init__(self, folder: Path) -> None:
        self.folder, self.number = folder, 0
        folder.mkdir()
        shutil.copy(Path(__file__).with_name("programs") / "edited.py", folder)
        (folder / "knobs.py").write_text(KNOBS)
        (folder / "calls.txt").touch()
        self._counted = 0

    def arguments(self, task: str = "main") -> list[str]:
        return ["edited.py", task, "--folder", str(self.folder)]

    @contextmanager
    def terminal(self, server: Server, *options: str, task: str = "main") -> Iterator[Terminal]:
        command = ["wingbeat", "dev", *options, *self.arguments(task)]
        with Terminal(command, {**server.env, "PYTHONDONTWRITEBYTECODE": ""}, self.folder, columns=200) as terminal:
            self.read = lambda: terminal.until(bool)
            yield terminal

    @contextmanager
    def piped(self, server: Server, *options: str, **variables: str) -> Iterator[subprocess.Popen]:
        log = self.folder / "dev.txt"
        command = [Path(sys.executable).with_name("wingbeat"), "dev", *options, *self.arguments()]
        with log.open("w") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            process = subprocess.Popen(command, env=server.env | variables, cwd=self.folder, **streams)
        self.read = log.read_text
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def edit(self, name: str, old: str, new: str) -> None:
        """Saves by renaming, and keeps the modification time, as a second save within a second does."""
        path, draft = self.folder / name, self.folder.parent / "draft"
        assert old in path.read_text()
        draft.write_text(path.read_text().replace(old, new))
        shutil.copystat(path, draft)
        draft.replace(path)

    def shows(self, pattern: str) -> re.Match:
        """In the round that has not been returned yet."""
        return until(lambda: re.search(rf"(?ms)^Round {self.number + 1}: .*?{pattern}", self.read()), 100, self.read)

    def round(self) -> str:
        text = self.shows(r"^(?=Waiting for a|Round \d)")[0]
        self.number += 1
        print(text)
        return text

    def result(self) -> tuple[int, list[str]]:
        """The next round's output, and the tasks that have executed since the last result."""
        output = re.search(r"o0 = (\d+)", text := self.round())
        assert output, text
        calls = (self.folder / "calls.txt").read_text().split()[self._counted :]
        self._counted += len(calls)
        return int(output[1]), calls


@pytest.fixture
def desk(tmp_path) -> Desk:
    return Desk(tmp_path / "my project")


def is_restored(terminal: Terminal) -> bool:
    modes = termios.tcgetattr(terminal._ours)[3]
    return bool(modes & termios.ECHO and modes & termios.ICANON) and not terminal.screen.cursor.hidden


def is_gone(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def test_errors_are_shown_and_each_save_reruns_only_what_it_affects(server, desk):
    (desk.folder / "knobs.py").unlink()
    desk.edit("edited.py", "return 10", "return 10 +")
    with desk.terminal(server) as terminal:
        assert "SyntaxError" in desk.round()
        desk.edit("edited.py", "return 10 +", "return 10")
        assert "No module named 'knobs'" in desk.round()
        (desk.folder / "knobs.py").write_text(KNOBS + "broken(")
        assert re.search(r'(?s)knobs.py added.*knobs.py", line 3.*SyntaxError', desk.round())
        desk.edit("knobs.py", "broken(", "raise SystemExit(7)")
        assert "exited with code 7" in desk.round()
        (desk.folder / "knobs.py").write_text(KNOBS)
        assert desk.result() == (20, ["load", "scale"])
        desk.edit("knobs.py", "2", "3")
        assert desk.result() == (30, ["scale"])
        desk.edit("edited.py", "offset: int = 0", "offset: int = 1")  # Only the client evaluates this.
        assert desk.result() == (31, [])
        terminal.type("r")
        assert desk.result() == (31, [])
        desk.edit("edited.py", "print(task,", "print(task.upper(),")  # A helper of the cached task too.
        assert desk.result() == (31, ["LOAD", "SCALE"])
        terminal.type("f")
        assert desk.result() == (31, ["LOAD", "SCALE"])
        children = until(psutil.Process(terminal.process.pid).children, 60, "the next round is forked")
        assert not is_restored(terminal)
        terminal.type("q")
        assert terminal.wait() == 0 and is_restored(terminal) and all(map(is_gone, children))


def test_saving_a_file_that_a_task_has_read_starts_a_round(server, desk, tmp_path):
    (rate := tmp_path / "outside" / "rate").parent.mkdir()
    rate.write_text("2")
    (desk.folder / "knobs.py").write_text(f"def factor():\n    return int(open({str(rate)!r}).read())\n")
    with desk.piped(server):
        first, _ = desk.result()
        rate.write_text("3")
        assert desk.shows("rate changed") and desk.result()[0] != first
        assert "Warning" not in desk.read() and "Note" not in desk.read() and "Round 3" not in desk.read()


def test_a_commit_of_a_connected_sqlite_writer_starts_a_round(server, desk, tmp_path):
    (file := tmp_path / "outside" / "rates.db").parent.mkdir()
    with closing(sqlite3.connect(file)) as database:
        database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE rates (n); INSERT INTO rates VALUES (2)")
    query = f"sqlite3.connect({str(file)!r}).execute('SELECT sum(n) FROM rates').fetchone()[0]"
    (desk.folder / "knobs.py").write_text(f"import sqlite3\ndef factor():\n    return {query}\n")
    with desk.piped(server) as dev, closing(sqlite3.connect(file)) as database:
        assert desk.result()[0] == 20
        for total in (30, 40):
            # A commit is several writes and a sync. A round that starts between them is rightly followed by another.
            dev.send_signal(signal.SIGSTOP)
            database.executescript("INSERT INTO rates VALUES (1)")
            dev.send_signal(signal.SIGCONT)
            assert desk.result()[0] == total
            assert desk.read().count("Waiting for a save") == desk.number


def test_a_folder_that_a_task_misses_in_the_bundle_is_named(server, desk):
    for name in ("data", "out"):
        (desk.folder / name).mkdir()
    (desk.folder / "knobs.py").write_text(
        "import glob, os\ndef factor():\n    os.makedirs('out', exist_ok=True)\n    return len(glob.glob('data/*'))\n"
    )
    with desk.piped(server):
        assert "a task looked for data, which is in your project but not in the code bundle" in desk.round()
        (desk.folder / "data").rmdir()
        desk.edit("knobs.py", "return len", "return 1 + len")
        assert "Warning" not in desk.round()


def test_a_package_in_src_follows_its_data_files_and_new_ones(server, desk):
    package = desk.folder / "src/shop"
    for folder in (package / "prices", desk.folder / "fees"):
        folder.mkdir(parents=True)
    (package / "__init__.py").write_text("import os\nos.environ['SHOP'] = '1'\n")
    (package / "prices/tea.txt").write_text("4")
    (package / "flow.py").write_text(PACKAGED)
    desk.arguments = lambda *_: ["src/shop/flow.py", "main"]
    with desk.terminal(server):
        assert desk.result()[0] == 4
        desk.edit("src/shop/prices/tea.txt", "4", "5")
        assert desk.result()[0] == 5
        for name, total in (("src/shop/prices/jam.txt", 15), ("fees/post.txt", 25)):
            (desk.folder.parent / "draft").write_text("10")
            (desk.folder.parent / "draft").replace(desk.folder / name)
            desk.shows(f"{name} changed")
            assert desk.result()[0] == total
        desk.edit("src/shop/__init__.py", "'1'", "'2'")
        assert desk.result()[0] == 50


def test_with_authentication_a_save_waits_only_a_key_aborts_and_the_server_may_restart(
    desk, tmp_path, starts_processes
):
    hold = desk.folder / "hold"
    hold.touch()
    with running(tmp_path, "--auth", "--isolation", "host") as server, desk.terminal(server) as terminal:
        desk.shows("● scale")
        desk.edit("knobs.py", "2", "3")
        desk.shows("The next round starts when this run has ended")
        hold.unlink()
        assert "o0 = 20" in desk.round()
        assert desk.result() == (30, ["load", "scale", "scale"])
        server.stop()
        server.up()
        hold.touch()
        desk.edit("knobs.py", "3", "4")
        desk.shows("↺ load.*● scale")
        terminal.type("a")
        assert re.search("aborted after .*: requested in wingbeat dev", desk.round())
        terminal.type("\r")
        name = desk.shows(r"Run (\w+): http.*● scale")[1]
        terminal.type("\x03")
        assert terminal.wait() == 130 and is_restored(terminal)
        assert f"Detached. Run {name} goes on." in terminal.text
        hold.unlink()
        assert "o0 = 40" in server.run("wingbeat", "watch", name).out


def test_manual_rounds_wait_for_a_key_and_keep_the_answer_of_a_condition(server, desk):
    with desk.terminal(server, "--manual", "--rerun", "scale", task="approve") as terminal:
        name, action = desk.shows(r"signal condition (\w+) (\w+)\n").groups()
        desk.edit("knobs.py", "2", "3")
        server.flyte("signal", "condition", name, action, "true")
        assert desk.result() == (20, ["scale"])
        assert "Waiting for a key." in terminal.text
        terminal.until(lambda text: "knobs.py changed. Press r" in text)
        terminal.type("r")
        assert desk.result() == (30, ["scale"]) and "Round 2: again" in terminal.text
        terminal.type("r")
        assert desk.result() == (30, ["scale"])
        terminal.process.terminate()
        assert terminal.wait() == 143 and is_restored(terminal)


def test_code_that_hangs_at_import_is_reported(server, desk):
    gate = desk.folder.parent / "gate"
    (desk.folder / "knobs.py").write_text(
        f"import os, time\nwhile not os.path.exists({str(gate)!r}):\n    time.sleep(0.1)\n{KNOBS}"
    )
    with desk.terminal(server) as terminal:
        desk.shows("Still loading and submitting")
        gate.touch()
        assert desk.result() == (20, ["load", "scale"])
        terminal.type("q")
        assert terminal.wait() == 0


def test_results_outlast_many_failed_rounds_and_a_killed_loop_leaves_no_process(server, desk):
    with desk.piped(server) as process:
        assert desk.result() == (20, ["load", "scale"])
        line = "await load(folder)"
        for number in range(6):
            desk.edit("edited.py", line, line := f"await load(folder) + {number} // 0")
            assert "ZeroDivisionError" in desk.round()
        desk.edit("edited.py", line, "await load(folder)")
        assert desk.result() == (20, [])
        assert "\x1b" not in desk.read() and "q: quit" not in desk.read()
        children = until(psutil.Process(process.pid).children, 60, "the next round is forked")
        process.send_signal(signal.SIGKILL)
        until(lambda: all(map(is_gone, children)), 60, "the rounds' processes exit")


def test_without_observation_files_that_change_during_a_run_are_named(server, desk):
    with desk.piped(server, "--copy-style", "all", "--no-observe"):
        assert "Not rerunning for calls.txt, dev.txt" in desk.round()


def test_outputs_start_no_round_but_packages_and_configuration_restart_the_process(server, desk, tmp_path):
    site, config = tmp_path / "site-packages", tmp_path / "flyte.yaml"
    (site / "library-1.0.dist-info").mkdir(parents=True)
    shutil.copy(server.data / "flyte.yaml", config)
    with desk.piped(server, "--copy-style", "all", "--config", str(config), PYTHONPATH=str(site)):
        assert "Not rerunning" not in desk.round()
        config.write_text(config.read_text() + "# edited\n")
        assert re.match(r"Round 2: restarted\nPlan for recovering", desk.round())
        (site / "library-1.0.dist-info").rename(site / "library-2.0.dist-info")
        assert re.match(r"Round 3: restarted\nRun \w+: http", desk.round())
        config.write_text(config.read_text().replace("development", "staging"))
        assert re.search(r"(?s)so nothing is recovered.*/staging/.*o0 = 20", desk.round())


def test_libraries_are_imported_before_the_save_unless_that_could_change_them(server, desk, tmp_path):
    site, setting, imports = tmp_path / "site-packages", tmp_path / "setting", tmp_path / "imports"
    site.mkdir()
    imports.mkdir()
    setting.write_text("first")
    (site / "library.py").write_text(
        f"import os\nVALUE = os.environ.get('VALUE') or open({str(setting)!r}).read()\nprint('banner')\n"
        f"os.mkdir({str(imports)!r} + f'/{{os.getpid()}}')\n"
    )
    (desk.folder / "edited.py").write_text("import os\nimport knobs\n")
    (desk.folder / "knobs.py").write_text("import os\nimport library\nprint(library.VALUE, os.getpid())\n# 1\n")

    def after(change: Callable[[], object]) -> tuple[str, bool]:
        """What the library read, and whether it had been imported before the change."""
        finished = set(re.findall(r"(?m)^\w+ (\d+)$", desk.read()))

        def waiting() -> set[str]:
            alive = {str(child.pid) for child in psutil.Process(process.pid).children() if not is_gone(child)}
            return alive.intersection(path.name for path in imports.iterdir()) - finished

        early = until(waiting, 60, desk.read)
        change()
        value, pid = re.search(r"changed\nbanner\n(\w+) (\d+)\n", desk.round()).groups()
        return value, pid in early

    with desk.piped(server, PYTHONPATH=str(site)) as process:
        desk.round()
        assert after(lambda: desk.edit("knobs.py", "# 1", "# 2")) == ("first", True)
        assert after(lambda: (setting.write_text("second"), desk.edit("knobs.py", "# 2", "# 3"))) == ("second", False)
        patch = "import os\nos.environ['VALUE'] = 'patched'"
        assert after(lambda: desk.edit("edited.py", "import os", patch)) == ("patched", False)
        assert desk.read().count("banner") == 4


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("absent.py main", 2, "absent.py does not exist"),
        ("edited.py", 2, "name a task to run"),
        ("--local edited.py main", 2, "only a server can reuse results"),
        ("--name one edited.py main", 2, "each round is a new run"),
        ("--manual edited.py main", 2, "needs a terminal"),
        ("edited.py main --help", 0, "--offset"),
    ],
)
def test_what_cannot_loop_ends_at_once(server, desk, line, code, message):
    done = server.run("wingbeat", "dev", *shlex.split(line), check=False, cwd=desk.folder)
    assert (done.code, message in done.text) == (code, True), done.text
