"""Under observation, an edit reruns the calls that it affects, and no others."""

import contextlib
import http.server
import sqlite3
import threading

import pytest

pytestmark = pytest.mark.timeout(600)


def test_a_file_reruns_only_the_calls_that_used_it(project):
    (project.folder / "title.txt").write_text("a")
    (project.folder / "rows.csv").write_text("n\n1\n")
    (project.outside / "rate").write_text("2")
    (project.outside / "parts").mkdir()
    project.write("""
        @env.task
        async def native() -> int:
            import pyarrow.csv
            return pyarrow.csv.read_csv(HERE / "rows.csv").num_rows

        @env.task
        async def shell() -> int:
            return int(subprocess.check_output("cat rate", shell=True, cwd=OUTSIDE))

        @env.task
        async def listing() -> int:
            return len(os.listdir(OUTSIDE / "parts")) + 10 * (OUTSIDE / "flag").exists()

        @env.task
        async def report(values: list[int]) -> str:
            return (HERE / "title.txt").read_text() + str(values)

        @env.task
        async def main() -> str:
            return await report([await native(), await shell(), await listing()])
    """)
    project.expect("native shell listing report", {"o0": "a[1, 2, 0]"})
    (project.folder / "title.txt").write_text("b")
    (project.folder / "notes.md").write_text("nobody reads this")
    (project.outside / "rate").touch()
    project.expect("report", {"o0": "b[1, 2, 0]"})
    assert project.result["warnings"] == project.result["plan"]["notes"] == []
    (project.folder / "rows.csv").write_text("n\n5\n")
    project.expect("native", {"o0": "b[1, 2, 0]"})
    (project.outside / "rate").write_text("3")
    (project.outside / "parts" / "new").touch()
    project.expect("shell listing report", {"o0": "b[1, 3, 1]"})
    (project.outside / "flag").touch()
    project.expect("listing report", {"o0": "b[1, 3, 11]"})
    (listing,) = (each["id"] for each in project.server.actions(project.last) if each["task"].endswith("listing"))
    assert f"read: {project.outside}/flag, {project.outside}/parts/" in project.why(listing)


def test_a_rerun_that_changes_nothing_spoils_nothing_and_an_undo_reuses_the_earlier_result(project):
    project.write("""
        @env.task
        async def profile() -> int:
            return 1

        @env.task
        async def embed() -> int:
            return 100

        @env.task
        async def fit(x: int) -> int:
            return x + 1

        @env.task
        async def main() -> int:
            first = await profile()
            return await fit(first + await embed())
    """)
    project.expect("profile embed fit", {"o0": 102})
    project.edit("return 1\n", "return 2\n")
    project.expect("profile fit", {"o0": 103})
    assert [(each["name"], bool(each["reason"])) for each in project.result["plan"]["reusable"]] == [
        ("embed", True),
        ("fit", True),
    ]
    assert project.result["recovery"]["differences"] == []
    project.edit("return 2\n", "return 1\n")
    project.expect("", {"o0": 102})
    assert project.result["plan"]["run"] == project.result["recovery"]["differences"] == []
    project.edit("async def main", "async def check() -> None:\n    pass\n\n@env.task\nasync def main")
    project.edit("    first = ", "    await check()\n    first = ")
    project.expect("check", {"o0": 102})


TABLE = """
    def execute(sql):
        connection = sqlite3.connect(OUTSIDE / "shop.db", isolation_level=None, timeout=60)
        connection.execute("CREATE TABLE IF NOT EXISTS rows (value)")
        return connection.execute(sql).fetchall()

    @env.task
    async def insert(value: int) -> None:
        if (OUTSIDE / f"broken{value}").exists():
            raise ConnectionError("on purpose")
        execute(f"INSERT INTO rows VALUES ({value})")

    @env.task
    async def double() -> None:
        execute("UPDATE rows SET value = value * 2")

    @env.task
    async def total() -> int:
        return execute("SELECT sum(value) FROM rows")[0][0]
"""


def test_a_runs_own_writes_are_no_edits_but_they_reach_later_readers(project):
    project.write(
        TABLE
        + """
    @env.task
    async def main() -> int:
        for result in await asyncio.gather(*map(insert, (1, 10, 100, 1000)), return_exceptions=True):
            if result:
                raise result
        await double()
        return await total()
    """
    )
    (project.outside / "broken1").touch()
    assert project.run() == ["insert"] * 4
    (project.outside / "broken1").unlink()
    project.expect("insert double total", {"o0": 2222})
    project.expect("", {"o0": 2222})
    project.edit("value * 2", "value + 1")
    project.expect("double total", {"o0": 2226})
    with contextlib.closing(sqlite3.connect(project.outside / "shop.db", isolation_level=None)) as connection:
        connection.execute("DELETE FROM rows")
    project.expect("insert insert insert insert double total", {"o0": 1115})
    (project.outside / "shop.db").unlink()
    project.expect("insert insert insert insert double total", {"o0": 1115})


@pytest.mark.parametrize("later", ['write_text("9")', "unlink()"])
def test_a_file_that_a_later_call_has_replaced_is_written_again(project, later):
    project.write(f"""
        @env.task
        async def train() -> None:
            (OUTSIDE / "model").write_text("1")

        @env.task
        async def evaluate() -> int:
            return sum(int(each.read_text()) for each in OUTSIDE.iterdir()) * 10

        @env.task
        async def finish() -> None:
            (OUTSIDE / "model").{later}

        @env.task
        async def main() -> int:
            await train()
            score = await evaluate()
            await finish()
            return score
    """)
    project.expect("train evaluate finish", {"o0": 10})
    project.edit("* 10", "* 20")
    project.expect("train evaluate finish", {"o0": 20})


class Counter(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.value = int(self.path[1:] or self.server.value)
        self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{self.server.value}".encode())


def test_calls_that_use_the_network_follow_each_other(project):
    with http.server.HTTPServer(("127.0.0.1", 0), Counter) as service:
        threading.Thread(target=service.serve_forever).start()
        project.write(f"""
            import urllib.request

            @env.task
            async def store() -> None:
                urllib.request.urlopen("http://127.0.0.1:{service.server_port}/1")

            @env.task
            async def think() -> None:
                pass

            @env.task
            async def load() -> int:
                return int(urllib.request.urlopen("http://127.0.0.1:{service.server_port}/").read())

            @env.task
            async def main() -> int:
                await store()
                await think()
                return await load()
        """)
        try:
            project.expect("store think load", {"o0": 1})
            project.edit("pass", "print()")
            project.expect("think", {"o0": 1})
            project.edit('/1")', '/2")')
            project.expect("store load", {"o0": 2})
            project.edit('/2")', '/1")')
            project.expect("store load", {"o0": 1})
        finally:
            service.shutdown()


def test_a_call_that_was_not_observed_spoils_all_later_ones(project):
    project.write("""
        pool = flyte.TaskEnvironment(env.name + "_pool", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30))
        env.add_dependency(pool)

        @pool.task
        async def warm() -> int:
            return 1

        @env.task
        async def later() -> int:
            return 5

        @env.task
        async def main() -> int:
            return await warm() + await later()
    """)
    project.expect("warm later", {"o0": 6})
    project.edit("return 1", "return 2")
    project.expect("warm later", {"o0": 7})


def test_a_cached_call_misses_when_a_file_that_it_read_has_changed(project):
    project.write("""
        @env.task(cache="auto")
        async def rate() -> int:
            os.symlink(OUTSIDE, "linked")
            return int(pathlib.Path("linked/rate").read_text())

        @env.task
        async def main() -> int:
            return await rate()
    """)
    plain = [each for each in project.command() if each != "--observe"]
    (project.outside / "rate").write_text("1")
    assert "o0 = 1" in project.server.run(*plain, cwd=project.folder).out
    (project.outside / "rate").write_text("2")
    project.expect("rate", {"o0": 2})
    (project.outside / "rate").write_text("3")
    project.expect("rate", {"o0": 3})
    project.last = ""
    project.run()
    assert "cache hit" in project.why(*(x["id"] for x in project.server.actions(project.last) if x["id"] != "a0"))


def test_data_frames_and_temporary_files_are_no_changes(project):
    (project.folder / "title.txt").write_text("a")
    project.write("""
        import tempfile
        import pandas as pd

        @env.task
        async def load() -> pd.DataFrame:
            with tempfile.TemporaryDirectory(dir=OUTSIDE) as folder:
                pathlib.Path(folder, "part").touch()
                return pd.DataFrame({"n": [len(os.listdir(folder)), len(os.listdir(OUTSIDE))]})

        @env.task
        async def total(rows: pd.DataFrame) -> int:
            return int(rows.n.sum())

        @env.task
        async def report(title: str, number: int) -> str:
            return f"{title}{number}"

        @env.task
        async def main() -> str:
            return await report((HERE / "title.txt").read_text(), await total(await load()))
    """)
    project.expect("load total report", {"o0": "a2"})
    (project.folder / "title.txt").write_text("b")
    project.expect("report", {"o0": "b2"})
    assert all(each["reason"] for each in project.result["plan"]["reusable"]), "`main` may pass other inputs"
    assert project.result["recovery"]["differences"] == []
    (project.outside / "other").touch()
    project.expect("load total report", {"o0": "b3"})
