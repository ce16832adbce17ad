"""The two units of docs/operations/hosts.md."""

import re

import pytest
from tests.support.waiting import until
from tests.systemd.disk import ROOT
from tests.systemd.user import HOME, SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

WINGBEAT = "/opt/wingbeat/bin/wingbeat"
OVER_LIMIT = "OOMKilled: the task exceeded its memory limit of 300 MiB"


def wait_until_ready(user, match: str) -> None:
    def log() -> str:
        return user.guest.attempt(f"journalctl -o cat {match}").output

    def state() -> str:
        return user.guest.attempt("ps -eo pid,stat,cgroup:90,args; journalctl -n 60").output

    until(lambda: re.search("is ready|Error", log()), SECONDS, lambda: f"the server starts\n{state()}", interval=3)
    output = log()
    assert "is ready" in output and "Warning" not in output, output


class TestUserUnit:
    def test_its_limits_are_the_budget_and_the_kernel_enforces_those_of_tasks(self, user):
        guide = (ROOT / "docs/operations/hosts.md").read_text()
        unit = re.search(r"^```ini\n(.*?)^```", guide, re.S | re.M)[1].replace("/path/to/venv/bin/wingbeat", WINGBEAT)
        unit = unit.replace("[Service]\n", "[Service]\nCPUQuota=150%\nMemoryMax=1G\n")
        user.guest.write(f"{HOME}/.config/systemd/user/wingbeat.service", unit)
        user.guest.run(f"chown -R analyst: {HOME}/.config")
        user.guest.ssh("systemctl --user enable --now wingbeat; loginctl enable-linger")
        wait_until_ready(user, "_SYSTEMD_USER_UNIT=wingbeat.service")
        server = user.server_pid()
        assert user.cgroup(server).endswith("/wingbeat.service/wingbeat-server")

        output = user.guest.ssh("! wingbeat run --cap-resources memory_hogs.py over_limit")
        assert OVER_LIMIT in output and "capped at 1.5 CPUs, 1 GiB of memory" in output, output
        assert user.cgroup(server)


class TestSystemUnit:
    def test_the_kernel_enforces_a_tasks_limit_and_the_service_continues(self, user):
        guest, data = user.guest, "/var/lib/wingbeat"
        guest.write("/etc/systemd/system/wingbeat.service", (ROOT / "deploy/systemd/wingbeat.service").read_text())
        guest.run(f"cp {HOME}/memory_hogs.py /home/wingbeat; systemctl daemon-reload; systemctl start wingbeat")
        try:
            wait_until_ready(user, "_SYSTEMD_UNIT=wingbeat.service")
            server = user.server_pid(data)
            assert user.cgroup(server) == "0::/system.slice/wingbeat.service/wingbeat-server"
            run = f"runuser -u wingbeat -- {WINGBEAT} run --data-dir {data} memory_hogs.py over_limit"
            assert OVER_LIMIT in guest.run(f"cd /home/wingbeat; ! {run}")
            assert user.cgroup(server)
        finally:
            guest.run("systemctl stop wingbeat")
