"""systemd-oomd, which kills a whole cgroup when the user's manager is under memory pressure, as on Ubuntu's desktop."""

import re

import pytest
from tests.systemd.user import DATA, HOME, MANAGER

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

OOMD_SETTINGS = "/etc/systemd/oomd.conf.d/test.conf"
THRASHING_LIMIT = "/sys/kernel/mm/lru_gen/min_ttl_ms"
"""With it, the kernel would kill first."""
LARGE_FILE = "/var/tmp/larger-than-memory"


@pytest.fixture
def start_oomd(user):
    """Ubuntu's limit is 50% for 20 seconds. The emulated guest spends too much time computing to reach that.

    `MemoryHigh` makes the task reclaim pages itself. What kswapd reclaims in the background does not count as pressure.
    """

    def start() -> None:
        user.guest.write(OOMD_SETTINGS, "[OOM]\nDefaultMemoryPressureDurationSec=2s\n")
        user.guest.run(f"""
            echo 0 >{THRASHING_LIMIT}
            systemctl unmask systemd-oomd.service systemd-oomd.socket
            systemctl set-property --runtime {MANAGER} MemoryHigh=1G
            systemctl set-property --runtime {MANAGER} ManagedOOMMemoryPressure=kill ManagedOOMMemoryPressureLimit=5%
            systemctl start systemd-oomd
        """)
        user.until(lambda: MANAGER in user.guest.run("oomctl"), "systemd-oomd watches the user's manager")

    before = user.guest.run(f"cat {THRASHING_LIMIT}")
    yield start
    print(user.guest.attempt("oomctl; journalctl -o cat -u systemd-oomd").output)  # Shown after a failure.
    user.guest.run(f"""
        echo {before} >{THRASHING_LIMIT}
        systemctl mask --now systemd-oomd.service systemd-oomd.socket
        systemctl set-property --runtime {MANAGER} MemoryHigh=infinity
        systemctl revert {MANAGER}
        rm -f {OOMD_SETTINGS} {LARGE_FILE}
    """)


def test_it_kills_the_task_that_causes_the_pressure_and_neither_the_server_nor_another_task(user, start_oomd):
    user.open_pane()
    user.in_pane("wingbeat up --detach")
    server = user.server_pid()
    user.in_pane(f"flyte --config {DATA}/flyte.yaml run --name beside memory_hogs.py bystander --path {HOME}/pane_go")
    user.until(lambda: user.guest.attempt(f"rm {HOME}/pane_go.waiting").code == 0, "the bystander starts")

    user.guest.run(f"truncate -s 4G {LARGE_FILE}")
    start_oomd()
    output = user.guest.ssh(f"! wingbeat run memory_hogs.py thrashes --path {LARGE_FILE}")
    assert "OOMKilled: this machine ran out of memory" in output, output
    journal = user.guest.run("journalctl -o cat -u systemd-oomd")
    assert len(re.findall(r"^Killed ", journal, re.M)) == 1, journal
    assert user.cgroup(server).endswith("/wingbeat-server")
    zygotes = user.guest.run("pgrep -f 'zygote[.]py'").split()
    assert user.cgroup(server) not in map(user.cgroup, zygotes)

    user.guest.run(f"touch {HOME}/pane_go")
    assert "unharmed" in user.in_pane("wingbeat watch beside")
    assert "attempt 2" not in user.in_pane("wingbeat why beside/a0")
