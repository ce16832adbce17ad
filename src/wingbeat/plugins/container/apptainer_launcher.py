"""Runs Apptainer, set up to behave like Podman. Run by path, in the launch's working folder.

It exists because a launch's variables, GPUs and folder are known only where it starts. Standard library, Python 3.10.
"""

from __future__ import annotations

import argparse
import contextlib
import glob
import json
import os
import re
import signal
import struct
import sys
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from typing import Any

NOT_STARTED = 125
"""As for Podman and Docker."""
OF_THE_NODE = ("CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "ROCR_VISIBLE_DEVICES", "SLURM_*")
OF_THE_INTERCONNECT = ("NCCL_", "RCCL_", "UCX_", "FI_", "NVSHMEM_", "GLOO_")
"""Prefixes of the variables with which a site's modules choose and tune its network."""
DEVICES = ("/dev/infiniband", "/dev/cxi[0-9]*", "/dev/hfi1_[0-9]*", "/dev/gdrdrv")
"""InfiniBand, RoCE and EFA; Slingshot; Omni-Path; GDRCopy. Without them, NCCL silently falls back to sockets."""
_FORWARDED = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2}
_PREFIX = "APPTAINERENV_"
"""Only such a variable overrides the image's ENV."""
SETTABLE = re.compile(r"(?!(E?UID|GID)$)[A-Za-z_][A-Za-z0-9_]*")
"""Apptainer sets variables in a shell, and does not start with a name that the shell refuses."""
_MARK = f"crlf{os.urandom(8).hex()}"
"""That shell reads CR LF as LF. So values have this between the two, until the script of `unmarking` removes it."""
_SIF_HEADER = struct.Struct("<32x10s46xqq")
"""The magic, and the number and offset of the descriptors."""
_SIF_DESCRIPTOR = struct.Struct("<17xqq40x128s384x")
"""An object's offset, size and name."""


def image_config(path: str) -> dict[str, Any]:
    """The OCI configuration in a SIF file, of which Apptainer ignores the working folder and the user. Empty for
    an image without one."""
    with contextlib.suppress(OSError, ValueError, struct.error), open(path, "rb") as file:
        magic, count, table = _SIF_HEADER.unpack(file.read(_SIF_HEADER.size))
        file.seek(table)
        for _ in range(count if magic.startswith(b"SIF_MAGIC") else 0):
            offset, size, name = _SIF_DESCRIPTOR.unpack(file.read(_SIF_DESCRIPTOR.size))
            if name.rstrip(b"\0") == b"oci-config.json":
                file.seek(offset)
                return dict(json.loads(file.read(size)) or {})
    return {}


def home_of(config: Mapping[str, Any]) -> str:
    variables = dict(pair.partition("=")[::2] for pair in config.get("Env") or ())
    user = (config.get("User") or "root").partition(":")[0]
    return str(variables.get("HOME") or ("/root" if user == "root" or user.isdecimal() else f"/home/{user}"))


def parse(argv: list[str]) -> argparse.Namespace:
    parser, end = argparse.ArgumentParser(), argv.index("--")
    parser.add_argument("action", choices=("exec", "run"))
    parser.add_argument("--image", required=True)
    parser.add_argument("--program", required=True, help="Apptainer on the server's node")
    parser.add_argument("--env", action="append", default=[], metavar="NAME[=VALUE]")
    parser.add_argument("--option", action="append", default=[], help="for Apptainer")
    parser.add_argument("--socket", metavar="PATH|$NAME", help="one that the command shares with the host")
    return parser.parse_args(argv[:end], argparse.Namespace(command=argv[end + 1 :]))


def interconnect(environ: Mapping[str, str], own: Collection[str]) -> tuple[list[str], list[str]]:
    """The variables and the binds with which a container in a Slurm job uses the site's network. `own` are the task's
    variables, which must not choose files of the host."""
    if "SLURM_JOB_ID" not in environ:
        return [], []
    names, binds = [], [path for pattern in DEVICES for path in sorted(glob.glob(pattern))]
    for name, value in environ.items():
        if name in own or not name.startswith(OF_THE_INTERCONNECT):
            continue
        if re.fullmatch("/[^:,]+", value) and os.path.isfile(value):  # such as NCCL_TOPO_FILE
            binds.append(f"{value}:{value}:ro")
        elif value.startswith("/"):
            continue  # A folder of the host's software would replace the image's.
        names.append(name)
    return names, binds


def invocation(
    given: argparse.Namespace, config: Mapping[str, Any], environ: Mapping[str, str], folder: str
) -> tuple[list[str], dict[str, str]]:
    """Apptainer's command line and environment. The container's changes go into `folder`."""
    of_site, binds = interconnect(environ, given.env)
    names = {*of_site, *(word for word in given.env if "=" not in word)}
    inside = {x: value for x, value in environ.items() if x in names or any(fnmatchcase(x, p) for p in OF_THE_NODE)}
    inside |= dict(word.partition("=")[::2] for word in given.env if "=" in word)
    home = inside.pop("HOME", "") or home_of(config)
    env = {name: value for name, value in environ.items() if name not in inside or name.startswith("WINGBEAT_")}
    for name in filter(SETTABLE.fullmatch, inside):
        env[_PREFIX + name] = inside[name].replace("\r\n", f"\r{_MARK}\n")
    env["PATH"] = os.pathsep.join(filter(None, (os.path.dirname(given.program), environ.get("PATH"))))
    options = ["--userns", "--containall", "--no-eval", f"--overlay={folder}/overlay", f"--workdir={folder}"]
    options += ["--no-home", f"--home={folder}:{home}", f"--pwd={config.get('WorkingDir') or '/'}"]
    if unmarking(env):
        options.append(f"--bind={folder}/unmark.sh:/.singularity.d/env/99-wingbeat.sh:ro")
    if environ.get("CUDA_VISIBLE_DEVICES") and "--rocm" not in given.option:
        options.append("--nv")
    options += [f"--bind={each}" for each in binds]
    if given.socket:
        socket = environ[given.socket[1:]] if given.socket.startswith("$") else given.socket
        options.append(f"--bind={socket.rpartition('/')[0]}")
    return ["apptainer", "--quiet", given.action, *options, *given.option, given.image, *given.command], env


def unmarking(env: Mapping[str, str]) -> str:
    names = [name.removeprefix(_PREFIX) for name, value in env.items() if _MARK in value]
    return "".join(f'export {name}="${{{name}//{_MARK}/}}"\n' for name in names)


def supervise(command: list[str], env: dict[str, str]) -> int:
    """Its exit code. Not `exec`: Apptainer leaves the launch's mount namespace, and cannot find its own files once no
    process is left there. Raises OSError."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {*_FORWARDED, signal.SIGCHLD})
    os.environ["PATH"] = env["PATH"]
    pid = os.posix_spawnp(command[0], command, env, setsigmask=(), setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    while not (ended := os.waitpid(pid, os.WNOHANG))[0]:
        if (number := signal.sigwait({*_FORWARDED, signal.SIGCHLD})) in _FORWARDED:
            os.kill(pid, number)
    if (code := os.waitstatus_to_exitcode(ended[1])) == -signal.SIGKILL:
        signal.raise_signal(signal.SIGKILL)  # An external kill is a system failure.
    return code if code >= 0 else 128 - code


def main(argv: list[str]) -> int:
    given, folder = parse(argv), os.path.abspath("container")
    command, env = invocation(given, image_config(given.image), os.environ, folder)
    problem = f"the image {given.image} cannot be read; put it on a file system that the task's host can read"
    if os.access(given.image, os.R_OK):
        os.makedirs(f"{folder}/overlay", exist_ok=True)
        with open(f"{folder}/unmark.sh", "w") as file:
            file.write(unmarking(env))
        try:
            return supervise(command, env)
        except OSError as error:
            problem = f"apptainer cannot be run ({error.strerror}); install it there, or load it in slurm_setup"
    print(f"wingbeat: on {os.uname().nodename}, {problem}", file=sys.stderr)
    return NOT_STARTED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
