"""Commands of an image: run by a shell in a sandbox that can write the environment and the image's own files."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from wingbeat.images import sandbox
from wingbeat.images.failures import BuildFailed, DiskFull
from wingbeat.images.limits import Limits
from wingbeat.images.recipe import Commands
from wingbeat.images.site import HOME, Site, inside_tree
from wingbeat.images.tools import NEXT, NO_ROOM, Tools, code_text, tail
from wingbeat.images.variables import expand
from wingbeat.images.wrapper import run_wrapped

_CERTIFICATES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
_READ_ONLY = (
    "\n(Image commands can write to their environment, /opt, /root, /home and their own top-level folders; this "
    "machine's /usr and /etc are read-only.)"
)


class CommandRunner:
    def __init__(self, tools: Tools, hidden: Sequence[Path]) -> None:
        """`hidden` are folders of this computer that no command may see."""
        self._tools = tools
        self._hidden = hidden

    def run(self, site: Site, layer: Commands) -> None:
        """Raises BuildFailed."""
        if layer.of_sdk:
            return
        problem = sandbox.works()
        if problem:
            raise BuildFailed(
                f"{layer.title()}: image commands need a sandbox, which is not available: {problem}. Enable it, or "
                "remove the commands from the image and run them manually: wingbeat doctor",
                "SandboxUnavailable",
            )
        folder = site.workdir or HOME
        inside_tree(site.tree, folder).mkdir(parents=True, exist_ok=True)
        inside_tree(site.tree, HOME).mkdir(parents=True, exist_ok=True)
        environ = self._of_commands(site, layer)
        for command in layer.commands:
            self._tools.log.say(f"$ {command}")
            self._command(site, layer, command, folder, environ)

    def _command(self, site: Site, layer: Commands, command: str, folder: str, environ: dict[str, str]) -> None:
        tools = self._tools
        certificates = [Path(tools.environ[name]) for name in _CERTIFICATES if name in tools.environ]
        # `pipefail` is no part of sh: what the SDK's Dockerfile does with RUN is /bin/sh -c too.
        ended = run_wrapped(
            ["/bin/sh", "-c", command],
            site=site,
            root=site.tree,
            folder=folder,
            env=environ,
            isolation=tools.isolation,
            visible=certificates if tools.isolation else (),
            hidden=self._hidden,
            secret_files=[(each.file, tools.value(each.handed_in, each.key)) for each in layer.secrets if each.file],
            log=tools.log,
            limits=tools.limits,
            deadline=tools.deadline,
            watches=[tools.size_watch(site), _process_watch(tools.limits)],
        )
        if ended.code and NO_ROOM in ended.said:
            raise DiskFull
        if ended.code:
            raise BuildFailed(
                f"{layer.title()}: `{command}` failed with {code_text(ended.code)}\n{tail(ended.said)}"
                + (_READ_ONLY if "Read-only file system" in ended.said else "")
                + NEXT
            )

    def _of_commands(self, site: Site, layer: Commands) -> dict[str, str]:
        path = f"{sandbox.VENV}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        environ = {"PATH": path, "HOME": HOME, "VIRTUAL_ENV": sandbox.VENV, "LANG": "C.UTF-8", "UV_NO_CACHE": "1"}
        for name in (*_CERTIFICATES, "http_proxy", "https_proxy", "no_proxy", "HTTPS_PROXY"):
            if name in self._tools.environ:
                environ[name] = self._tools.environ[name]
        environ |= expand(site.variables, environ, venv=sandbox.VENV)
        environ |= {
            secret.variable: self._tools.value(secret.handed_in, secret.key)
            for secret in layer.secrets
            if secret.variable
        }
        return environ


def _process_watch(limits: Limits) -> Callable[[int], str]:
    def look(pid: int) -> str:
        if len(_descendants(pid, limits.processes + 1)) > limits.processes:
            return f"it started more than {limits.processes} processes and was terminated"
        return ""

    return look


def _descendants(pid: int, most: int) -> list[int]:
    found: list[int] = []
    stack = [pid]
    while stack and len(found) < most:
        current = stack.pop()
        try:
            for task in Path(f"/proc/{current}/task").iterdir():
                children = (task / "children").read_text().split()
                stack += [int(child) for child in children]
                found += [int(child) for child in children]
        except OSError:
            continue
    return found
