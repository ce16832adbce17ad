"""The clock of a running team server, its tasks and its clients moves forward by 1, 40 and 400 days."""

import datetime as dt
import re
import struct
import subprocess
import time
from pathlib import Path

import pytest
from tests.storage.s3_server import BUCKET, S3, find_server
from tests.support.result import run_name
from tests.support.server import Server
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

HERE = Path(__file__).parent
CACHE_HIT = 2


class Clock:
    """See clock.c. It starts at noon, so that no step of the test crosses midnight or the schedule's time."""

    def __init__(self, folder):
        self.library, self._jumps = folder / "clock.so", folder / "jumps"
        self._jumps.write_bytes(bytes(4096))
        compile = ["cc", "-shared", "-fPIC", "-O1", f'-DJUMPS="{self._jumps}"', "-o", self.library]
        subprocess.run([*compile, HERE / "clock.c", "-ldl"], check=True)
        self._count = self._offset = 0
        self._jump((12 * 3600 - int(time.time())) % 86400)

    def forward(self, days):
        self._jump(days * 86400)

    def _jump(self, seconds):
        self._offset += seconds
        start = int(time.time()) + 1
        with self._jumps.open("r+b") as file:
            file.seek(16 * self._count)
            file.write(struct.pack("qq", start, self._offset))
        self._count += 1
        until(lambda: time.time() > start, 5, "the jump takes effect")

    @property
    def today(self):
        return dt.datetime.fromtimestamp(time.time() + self._offset, dt.UTC).date().isoformat()


class Team(Server):
    programs = HERE / "programs"

    def add_user(self, name, *options):
        self.wingbeat("users", "add", name, "--role", "default=runner", *options, cwd=self.home)

    def shell(self, user, command, **options):
        """A command of a user who has activated the folder that they were given on the first day."""
        return self.run("bash", "-c", f'source "$HOME/wingbeat-{user}/activate" && {command}', **options)

    def curl(self, user, arguments):
        return self.shell(user, f'curl -s --cacert "$SSL_CERT_FILE" {arguments}', check=False).out

    def log_in(self, user):
        """In a browser; the session is kept in a cookie jar."""
        url = f"https://127.0.0.1:{self.port}/login"
        self.curl(user, f'-c "$HOME/{user}.jar" --data-urlencode "key=$(cat "$WINGBEAT_KEY_FILE")" {url}')

    def is_logged_in(self, user):
        url = f"https://127.0.0.1:{self.port}/v2/"
        return self.curl(user, f'-b "$HOME/{user}.jar" -o /dev/null -w "%{{http_code}}" {url}') == "200"

    def call_app(self, user):
        url = f"https://127.0.0.1:{self.port + 1}/_app/default/development/calendar/"
        return self.curl(user, f'-H "Authorization: Bearer $(cat "$WINGBEAT_KEY_FILE")" {url}')

    def runs(self):
        return set(self.ask("runs"))


@pytest.fixture
def clock(tmp_path):
    return Clock(tmp_path)


@pytest.fixture(params=["folder", "minio"])
def team(request, tmp_path, clock):
    server = Team(tmp_path / "data", tmp_path / "home")
    server.env["LD_PRELOAD"] = str(clock.library)
    settings = "auth: true\nisolation: host\napps_certificate: local\npass_env: LD_PRELOAD\n"
    if request.param == "minio":
        s3 = S3(tmp_path)
        request.addfinalizer(s3.stop)
        s3.start(find_server())
        server.env |= s3.variables
        settings += f"storage: s3://{BUCKET}/team\n"
    server.data.mkdir()
    (server.data / "wingbeat.yaml").write_text(settings)
    server.up()
    yield server
    server.stop()


def test_daily_work_goes_on_after_1_40_and_400_days(team, clock):
    team.add_user("ann")
    team.add_user("intern", "--expires", "90d")
    team.shell("ann", "flyte deploy reports.py env && flyte serve calendar_app.py app")
    first_day, age = clock.today, 0
    first = run_name(team.shell("ann", "flyte run reports.py main"))
    assert team.finish(first)["outputs"] == [f"made on {first_day}, read on {first_day}"]
    team.log_in("ann")
    assert team.is_logged_in("ann")

    for days in (1, 40, 400):
        earlier = team.runs()
        team.close()
        clock.forward(days)
        age += days
        # The server has missed its monthly renewals, and checks its certificate once a minute.
        until(lambda: team.shell("ann", "wingbeat apps", check=False).code == 0, 90, team.log_tail, interval=2)

        assert not team.is_logged_in("ann"), "a browser session does not last a day"
        team.log_in("ann")
        assert team.is_logged_in("ann")
        intern = team.shell("intern", "wingbeat apps", check=False)
        assert (intern.code == 0, "expired" in intern.flat) == (age < 90, age > 90)

        [scheduled] = until(lambda earlier=earlier: team.runs() - earlier, 90, team.log_tail, interval=1)
        assert team.finish(scheduled)["outputs"] == [clock.today]
        if days > 1:
            assert re.search(rf"missed .* {days - 1} times", team.wingbeat("triggers", "daily").flat)

        team.shell("ann", f"flyte deploy --version day{age} reports.py env")
        expected = [f"made on {first_day}, read on {clock.today}"]
        deployed = run_name(team.shell("ann", f"flyte run deployed-task reports.main:day{age}"))
        assert team.finish(deployed)["outputs"] == expected
        assert team.call_app("ann") == f'"ann on {clock.today}"'

        team.wingbeat("prune", "--older-than", "30d", "--yes")
        assert team.runs() == {scheduled, deployed} | (earlier if days < 30 else {first}), "the cache keeps the first"

        backup = team.home / f"day{age}.tar.gz"
        team.wingbeat("backup", backup)
        team.stop(check=True)
        team.data.rename(team.data.with_name(f"old{age}"))
        team.wingbeat("restore", backup)
        team.up()
        team.shell("ann", "flyte delete local-cache")
        assert team.details(deployed)["outputs"] == expected
        again = team.finish(run_name(team.shell("ann", "flyte run reports.py main")))
        assert again["outputs"] == expected
        assert [each["cache"] for each in again["actions"].values() if each["name"] == "reports.dataset"] == [CACHE_HIT]
        assert team.call_app("ann") == f'"ann on {clock.today}"'
        assert "Traceback" not in (team.data.with_name(f"old{age}") / "server.log").read_text()
