"""The guest is the kind of host that the other tests are about."""

import re

import pytest
from tests.systemd.guest import UID

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]


def test_a_login_has_a_session_and_a_user_manager_on_cgroup_v2(guest):
    assert guest.run("stat -f -c %T /sys/fs/cgroup") == "cgroup2fs"
    assert re.fullmatch(rf"0::/user.slice/user-{UID}.slice/session-\d+.scope", guest.ssh("cat /proc/self/cgroup"))
    assert guest.ssh("systemctl --user show -P DefaultOOMPolicy") == "stop"


def test_it_has_no_network_device(guest):
    assert guest.run("ls /sys/class/net") == "lo"
