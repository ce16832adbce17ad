"""A stand-in for `python:VERSION-slim-RELEASE`: Debian's own root file system, and conda-forge's Python."""

import hashlib
import inspect
import shlex
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tool_cache import CannotBuild, alone_in, cached, conda_create, last_line

PATH = "/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"
PREFIX = "/usr/local/python"
"""Not /usr/local itself, where ldconfig would offer conda-forge's libraries to Debian's programs."""
REPOSITORY = "/packages"
"""Where a build mounts the apt repository."""
_ADDED = "ca-certificates,netbase,tzdata"
_NOT_IN_SLIM = ("doc", "info", "lintian", "locale", "man")


def made(name, identity, make):
    """The file or folder that `make` returns, kept in the tool cache until its code or `identity` changes."""
    target = cached(f"cluster-{name}", sys.version, inspect.getsource(make), *identity) / name
    with alone_in(target.parent):
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=target.parent) as folder:
                make(Path(folder)).rename(target)
    return target


def debian(release, *, setup="true", install=""):
    """A folder with `root.tar`, in which `setup` has run, and the repository `packages`, its apt's only source.

    The repository has what `apt-get install` with the arguments `install` selects in that root."""

    def make(folder):
        (packages := folder / "debian" / "packages").mkdir(parents=True)
        source = f"deb [trusted=yes] file:{REPOSITORY} ./"
        hooks = [
            f'chroot "$1" sh -c {shlex.quote(setup)}',
            'chroot "$1" apt-get clean',
            f'chroot "$1" apt-get install --download-only {install}',
            f"sync-out /var/cache/apt/archives {shlex.quote(str(packages))}",
            f'rm -f "$1"/etc/apt/sources.list.d/* && echo "{source}" > "$1/etc/apt/sources.list"',
            'rm -f "$1/etc/resolv.conf" "$1/etc/hostname"',
        ]
        command = ["mmdebstrap", "--variant=minbase", "--skip=output/dev", f"--include={_ADDED}"]
        command += [f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in _NOT_IN_SLIM]
        command += [f"--customize-hook={hook}" for hook in hooks]
        result = subprocess.run([*command, release, packages.with_name("root.tar")], capture_output=True, text=True)
        if result.returncode:
            print(result.stderr, file=sys.stderr)
            raise CannotBuild(f"cannot make a root file system of Debian {release}: {last_line(result.stderr)}")
        (packages / "Packages").write_text("".join(map(_index_entry, sorted(packages.glob("*.deb")))))
        return packages.parent

    return made("debian", (release, setup, install, REPOSITORY, _ADDED, *_NOT_IN_SLIM), make)


def _index_entry(file):
    file = file.rename(file.with_name(file.name.replace("%", "_")))  # apt would decode the escaped epoch.
    control = subprocess.check_output(["dpkg-deb", "--field", file], text=True)
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    return f"{control}Filename: ./{file.name}\nSize: {file.stat().st_size}\nSHA256: {digest}\n\n"


def python(version):
    """The layer with Python and pip, in /usr/local/bin."""

    def make(folder):
        root = folder / "root"
        home = root / PREFIX.lstrip("/")
        conda_create(home, f"python={version}", "pip", "--always-copy", f"--relocate-prefix={PREFIX}")
        unused = ["conda-meta", "include", "man", "share/man", "share/doc", "share/info", "share/terminfo"]
        unused += ["*-conda*-linux-gnu", "lib/t[ck][l0-9]*", f"lib/python{version}/*/tests"]
        subprocess.run(["rm", "-rf", *(path for pattern in unused for path in home.glob(pattern))], check=True)
        (home / "ssl/cert.pem").unlink()
        (home / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")
        (programs := root / "usr/local/bin").mkdir()
        for name in ("python", "python3", f"python{version}", "pip", "pip3"):
            (programs / name).symlink_to(f"{PREFIX}/bin/{name}")
        compile_bytecode(home / "bin/python", root, home / f"lib/python{version}")
        return layer(folder / "python.tar", root, [root / "usr", *(root / "usr").rglob("*")])

    return made("python.tar", (version, PREFIX), make)


def compile_bytecode(interpreter, root, folder):
    options = ["-q", "-j2", "--invalidation-mode=unchecked-hash", "-s", root, "-p", "/"]
    subprocess.run([interpreter, "-m", "compileall", *options, folder], check=True)


def layer(target, root, paths):
    """An archive of these `paths` below `root`, owned by root."""

    def owned(entry):
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=int(entry.mtime), deep=False)

    with tarfile.open(target, "w") as archive:
        for path in sorted(paths):
            archive.add(path, path.relative_to(root), recursive=False, filter=owned)
    return target
