"""Servers that are started over SSH, by a user who does not linger."""

import re

import pytest
from tests.systemd.guest import USER
from tests.systemd.user import MANAGER

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

LOGOUT_SECONDS = 25
"""logind stops a user's manager 10 seconds after the last session."""


class TestUsualLogout:
    """Debian, Ubuntu and Fedora leave the processes of a session running."""

    def test_a_server_in_its_own_scope_survives(self, user):
        output = user.guest.ssh("WSL_DISTRO_NAME=Debian wingbeat up --detach --isolation sandbox")
        assert "systemd unit" in output and "Logout" not in output and "Warning" not in output, output
        user.guest.run(f"sleep {LOGOUT_SECONDS}")
        assert f"/{MANAGER}/app.slice/wingbeat-" in user.cgroup(user.server_pid())
        assert user.guest.run(f"loginctl show-user {USER} -P State -P Linger").split() == ["closing", "no"]

    def test_the_kernel_enforces_a_memory_limit_in_its_sandboxes(self, user):
        output = user.guest.ssh("! wingbeat run memory_hogs.py over_limit")
        assert "sees the user's files: False" in output, output
        assert "OOMKilled: the task exceeded its memory limit of 300 MiB" in output, output

    def test_on_wsl_the_printed_link_admits_a_relay_of_root_but_no_other_user(self, user):
        link = re.search(r"Web UI +(\S+)", user.server_log())[1]
        fetch = "import sys, urllib.request as r; r.build_opener(r.HTTPCookieProcessor()).open(sys.argv[1])"
        user.guest.run(f"python3 -c '{fetch}' '{link}'")
        assert "403" in user.guest.attempt(f"python3 -c '{fetch}' '{link.partition('?')[0]}'").output
        assert "403" in user.guest.attempt(f"setpriv --reuid wingbeat python3 -c '{fetch}' '{link}'").output

    def test_the_session_lasts_while_the_scope_has_a_process_and_no_longer(self, user):
        """The process stands for a task that outlives its server."""
        cgroup = user.cgroup(user.server_pid()).replace("0::", "/sys/fs/cgroup")
        task = int(user.guest.run(f"setsid sleep 1000 & echo $! | tee {cgroup}/cgroup.procs"))
        user.guest.ssh("wingbeat stop")
        user.guest.run(f"sleep {LOGOUT_SECONDS}; kill {task}")
        user.until(lambda: user.guest.attempt(f"pgrep -u {USER}").code == 1, "the session and the manager end")


class TestLogoutThatKills:
    def test_up_says_to_linger_and_the_server_then_survives(self, user):
        user.configure_logind("KillUserProcesses=yes")
        output = user.guest.ssh("wingbeat up --detach; loginctl enable-linger")
        assert re.search(r"Logout +the server stops when your last session ends.*: loginctl enable-linger", output)
        user.guest.run(f"sleep {LOGOUT_SECONDS}")
        assert user.cgroup(user.server_pid())
        assert user.guest.run(f"loginctl show-user {USER} -P State") == "lingering"
