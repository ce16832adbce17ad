"""Runs one step of a build in bubblewrap: image commands always, and uv under `--isolation sandbox`."""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from wingbeat.images import copy_on_write, sandbox
from wingbeat.images.inherited import for_interpreter
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.running import Ended, run
from wingbeat.images.site import Site, inside_tree
from wingbeat.machine.sandbox.trust import linked_stores


def run_wrapped(
    argv: Sequence[str],
    *,
    site: Site,
    root: Path,
    folder: str,
    env: Mapping[str, str],
    isolation: StepIsolation | None,
    visible: Sequence[Path] = (),
    writable: Sequence[Path] = (),
    hidden: Sequence[Path] = (),
    programs: Sequence[Path] = (),
    secret_files: Sequence[tuple[str, str]] = (),
    **options: Any,
) -> Ended:
    """`root` is the folder that becomes `/`, and `folder` the working folder. `options` are those of `running.run`."""
    entries = [entry for entry in sandbox.host_entries() if isolation is None or entry[0] in sandbox.SYSTEM]
    system = [Path("/", name) for name, _ in entries]
    pythons = isolation.pythons if isolation else [Path(os.path.realpath(site.python)).parent.parent]
    visible = [*pythons, *visible, *map(Path, linked_stores())]
    visible = [x for x in visible if x != x.parent and x.exists() and not _is_within(x, system)]
    hidden = [x for x in (*hidden, *(isolation.hidden if isolation else ())) if _is_within(x, [*system, *visible])]
    mounted = [*visible, *writable, site.directory, Path(sandbox.VENV)]
    inside_tree(site.tree, "/")
    inside_tree(root, site.conda_prefix)
    if isolation:
        # bubblewrap would follow the image's links when it creates mount points.
        for path in ("proc", "dev", "tmp", "run", *(name for name, link in entries if not link), *mounted):
            inside_tree(root, str(path))
    with ExitStack() as stack:
        stack.callback(lambda: sandbox.tidy(inside_tree(root, "/"), entries, mounted))
        stack.callback(inside_tree, site.tree, "/")
        overlay = []
        if site.work is not None:
            overlay = stack.enter_context(copy_on_write.isolated_writes(site.directory, site.work, options["log"].say))
        secrets = [(file, stack.enter_context(_pipe_of(value.encode()))) for file, value in secret_files]
        program, *arguments = sandbox.arguments(
            entries=entries,
            tree=root,
            environment=site.directory,
            visible=visible,
            writable=writable,
            folder=folder,
            hidden=[path for path in hidden if path.is_dir()],
            secrets=secrets,
            etc=sandbox.etc_entries() if secrets else (),
            root=os.getuid() == 0,
            programs=programs,
            override=bool(overlay),
            conda_prefix=site.conda_prefix,
        )
        # Not as bubblewrap's own variables: PATH or LD_PRELOAD would run the image's code outside.
        settings = [word for name, value in env.items() for word in ("--setenv", name, value)]
        variables = stack.enter_context(_pipe_of(b"".join(os.fsencode(word) + b"\0" for word in settings)))
        return run(
            [*overlay, shutil.which(program) or program, *arguments, "--args", str(variables), "--", *argv],
            env=for_interpreter() if overlay else {},
            pass_fds=[variables, *(descriptor for _, descriptor in secrets)],
            **options,
        )


def _is_within(path: Path, folders: Sequence[Path]) -> bool:
    return any(path.is_relative_to(folder) for folder in folders)


@contextmanager
def _pipe_of(content: bytes) -> Iterator[int]:
    """The read end of a pipe that yields `content`, which is then in memory only, and on no command line. A thread
    writes it, because it may exceed the pipe's buffer."""
    reader, writer = os.pipe()

    def write() -> None:
        with suppress(BrokenPipeError), open(writer, "wb") as file:
            file.write(content)

    threading.Thread(target=write, daemon=True).start()
    try:
        yield reader
    finally:
        os.close(reader)
