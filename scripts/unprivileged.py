"""`unprivileged.py COMMAND...` runs a command as `nobody` if this user is root, and otherwise as it is.

A private mount namespace gives that user what a normal host does: a usable /dev/net/tun and /dev/fuse, and a way to
this checkout and its Python, even below /root. Its home is in the tool cache, so that downloads are kept.
"""

from __future__ import annotations

import os
import pwd
import stat
import subprocess
import sys
from pathlib import Path

from tool_cache import cached

from wingbeat.machine.system import kernel

SDK_FOLDER = "/tmp/flyte"
"""The SDK writes local runs there, and root owns it after any such run of its own."""


def expose(paths: list[Path]) -> None:
    """Replace each folder above them that other users cannot enter with one that holds only these paths."""
    trees = {path: kernel.clone_mount(str(path)) for path in sorted(paths)}
    for path, tree in trees.items():
        for above in reversed(path.parents):
            above.mkdir(mode=0o755, exist_ok=True)
            if not above.stat().st_mode & stat.S_IXOTH:
                kernel.mount_new("tmpfs", str(above), "mode=755")
        path.mkdir(exist_ok=True)
        kernel.attach_mount(tree, str(path))


def become_nobody() -> None:
    nobody, checkout, home = pwd.getpwnam("nobody"), Path.cwd(), cached("nobody")
    own = [home, *(Path(os.environ[name]) for name in ("WINGBEAT_JUNIT_FOLDER",) if name in os.environ)]
    for folder in own:
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, nobody.pw_uid, nobody.pw_gid)
    os.umask(0o022)
    kernel.unshare(kernel.MOUNT)
    kernel.mount("none", "/", kernel.RECURSIVE | kernel.PRIVATE)
    expose([checkout, Path(sys.base_prefix).resolve(), *own])
    Path(SDK_FOLDER).mkdir(exist_ok=True)
    kernel.mount_new("tmpfs", SDK_FOLDER, "mode=1777")
    tun = Path("/dev/net/tun")
    device = tun.stat().st_rdev
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", tun.parent], check=True)
    os.mknod(tun, stat.S_IFCHR, device)
    tun.chmod(0o666)
    if Path("/dev/fuse").exists():
        os.mknod(fuse := tun.with_name("fuse"), stat.S_IFCHR, Path("/dev/fuse").stat().st_rdev)
        fuse.chmod(0o666)
        kernel.mount(str(fuse), "/dev/fuse")
    os.setgroups([])
    os.setgid(nobody.pw_gid)
    os.setuid(nobody.pw_uid)
    os.chdir(checkout)
    for name in ("TMPDIR", "XDG_CACHE_HOME", "UV_CACHE_DIR", "PYENV_ROOT"):
        os.environ.pop(name, None)
    path = os.pathsep.join(each for each in os.get_exec_path() if os.access(each, os.X_OK))
    os.environ.update(HOME=str(home), USER="nobody", LOGNAME="nobody", PATH=path)


if __name__ == "__main__":
    if os.geteuid() == 0:
        become_nobody()
    os.execvp(sys.argv[1], sys.argv[1:])
