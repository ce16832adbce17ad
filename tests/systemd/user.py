"""The guest's ordinary user, with logins and a tmux pane."""

import json
import shlex

from tests.support.waiting import until
from tests.systemd.guest import UID, USER, Guest, Result

HOME = f"/home/{USER}"
DATA = f"{HOME}/.local/share/wingbeat"
MANAGER = f"user@{UID}.service"
LOGIND_SETTINGS = "/etc/systemd/logind.conf.d/test.conf"
SECONDS = 600


class User:
    """Acts as the user only through real logins. It observes as root, which opens no session."""

    def __init__(self, guest: Guest) -> None:
        self.guest = guest

    def reset(self) -> None:
        self.guest.run(f"""
            loginctl disable-linger {USER}
            pkill -KILL -u {USER} || true
            systemctl stop user-{UID}.slice
            rm -rf {DATA} {HOME}/.config {HOME}/.flyte {HOME}/.local/state {HOME}/pane* /tmp/wingbeat-*
            chown -R {USER}: {HOME}
        """)
        if self.guest.attempt(f"rm {LOGIND_SETTINGS}").code == 0:
            self.guest.run("systemctl restart systemd-logind")

    def configure_logind(self, setting: str) -> None:
        self.guest.write(LOGIND_SETTINGS, f"[Login]\n{setting}\n")
        self.guest.run("systemctl restart systemd-logind")

    def open_pane(self) -> int:
        """Returns the pid of its shell."""
        return int(self.guest.ssh("tmux new-session -d -P -F '#{pane_pid}' 'bash --norc'"))

    def tmux(self, *arguments: str) -> None:
        self.guest.run(f"tmux -S /tmp/tmux-{UID}/default {shlex.join(arguments)}")

    def type(self, command: str) -> None:
        """Start a command in the pane."""
        self.guest.run(f"rm -f {HOME}/pane.*")
        self.tmux("send-keys", f"{command} >{HOME}/pane.out 2>&1; echo $? >{HOME}/pane.code", "Enter")

    def pane_output(self) -> str:
        return self.guest.attempt(f"cat {HOME}/pane.out").output

    def wait_for_pane(self) -> Result:
        """The result of the command that was typed last. Fails if the pane's shell dies instead."""
        script = f"until [ -s {HOME}/pane.code ]; do pgrep -fx 'bash --norc' >/dev/null; sleep 3; done"
        if self.guest.attempt(script, SECONDS).code:
            journal = self.guest.attempt("journalctl -o cat -g 'OOM|oom' | tail").output
            raise AssertionError(f"the pane's shell is gone, or still busy:\n{self.pane_output()}\n{journal}")
        return Result(int(self.guest.run(f"cat {HOME}/pane.code")), self.pane_output())

    def in_pane(self, command: str, code: int = 0) -> str:
        self.type(command)
        result = self.wait_for_pane()
        assert result.code == code, f"{command}\n{result.output}\n{self.server_log()}"
        return result.output

    def server_log(self) -> str:
        return self.guest.attempt(f"tail -30 {DATA}/server.log").output

    def server_pid(self, data: str = DATA) -> int:
        return json.loads(self.guest.run(f"cat {data}/server.json"))["pid"]

    def cgroup(self, pid: int) -> str:
        """Empty if the process is gone."""
        code, output = self.guest.attempt(f"cat /proc/{pid}/cgroup")
        return "" if code else output.strip()

    def until(self, condition, what: str):
        return until(condition, SECONDS, lambda: f"{what}\n{self.pane_output()}\n{self.server_log()}", interval=3)
