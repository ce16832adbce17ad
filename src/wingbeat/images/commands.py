"""Commands of an image: run by a shell in a sandbox that can write the environment and the image's own files."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from wingbeat.images import sandbox
from wingbeat.images.failures import BuildFailed, DiskFull
from wingbeat.images.limits import Limits
from wingbeat.images.recipe import Commands, Layer
from wingbeat.images.running import run
from wingbeat.images.site import HOME, Site, inside_tree
from wingbeat.images.tools import NEXT, NO_ROOM, Tools, code_text, tail
from wingbeat.images.variables import expand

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
        site.tree.mkdir(exist_ok=True)
        folder = site.workdir or HOME
        inside_tree(site.tree, folder).mkdir(parents=True, exist_ok=True)
        inside_tree(site.tree, HOME).mkdir(parents=True, exist_ok=True)
        entries = sandbox.host_entries()
        visible = [Path(os.path.realpath(site.python)).parent.parent]
        visible = [path for path in visible if not str(path).startswith(("/usr", "/bin"))]
        environ = self._of_commands(site, layer)
        for command in layer.commands:
            self._tools.log.say(f"$ {command}")
            try:
                self._command(site, layer, command, entries, visible, folder, environ)
            finally:
                sandbox.tidy(site.tree, entries, [*visible, site.directory, Path(sandbox.VENV)])

    def _command(
        self,
        site: Site,
        layer: Commands,
        command: str,
        entries: Sequence[tuple[str, str]],
        visible: Sequence[Path],
        folder: str,
        environ: dict[str, str],
    ) -> None:
        with self._secret_files(layer) as files:
            arguments = sandbox.arguments(
                entries=entries,
                tree=site.tree,
                environment=site.directory,
                visible=visible,
                folder=folder,
                hidden=[path for path in self._hidden if _shown(path, entries)],
                secrets=files,
                etc=sandbox.etc_entries() if files else (),
                root=os.getuid() == 0,
            )
            # `pipefail` is no part of sh: what the SDK's Dockerfile does with RUN is /bin/sh -c too.
            ended = run(
                [*arguments, "/bin/sh", "-c", command],
                log=self._tools.log,
                limits=self._tools.limits,
                deadline=self._tools.deadline,
                env=environ,
                watches=[self._tools.size_watch(site), _process_watch(self._tools.limits)],
                pass_fds=[descriptor for _, descriptor in files],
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
        for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "http_proxy", "https_proxy", "no_proxy", "HTTPS_PROXY"):
            if name in self._tools.environ:
                environ[name] = self._tools.environ[name]
        environ |= expand(site.variables, environ, venv=sandbox.VENV)
        environ |= {
            secret.variable: self._tools.value(secret.handed_in, secret.key)
            for secret in layer.secrets
            if secret.variable
        }
        return environ

    @contextmanager
    def _secret_files(self, layer: Layer) -> Iterator[list[tuple[str, int]]]:
        files: list[tuple[str, int]] = []
        opened: list[int] = []
        try:
            for secret in layer.secrets:
                if secret.file:
                    # In memory only, and on no command line.
                    descriptor = _pipe_of(self._tools.value(secret.handed_in, secret.key).encode())
                    opened.append(descriptor)
                    files.append((secret.file, descriptor))
            yield files
        finally:
            for descriptor in opened:
                os.close(descriptor)


def _pipe_of(content: bytes) -> int:
    """The read end of a pipe that yields `content`. A thread writes it, because it may exceed the pipe's buffer."""
    reader, writer = os.pipe()

    def write() -> None:
        with suppress(BrokenPipeError), open(writer, "wb") as file:
            file.write(content)

    threading.Thread(target=write, daemon=True).start()
    return reader


def _shown(path: Path, entries: Sequence[tuple[str, str]]) -> bool:
    """Whether a folder of this computer would be seen in the sandbox."""
    top = path.parts[1] if len(path.parts) > 1 else ""
    return any(name == top and not target for name, target in entries)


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
