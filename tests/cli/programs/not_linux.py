"""Imported at interpreter start-up: removes what macOS lacks. Only psutil still reaches /proc, by another path."""

import os
import resource
import select
import selectors
import signal
import socket
import sys
from pathlib import Path

import psutil

MISSING = {
    os: "pipe2 sched_getaffinity sched_setaffinity pidfd_open memfd_create eventfd O_TMPFILE O_PATH fdatasync waitid "
    "posix_fadvise posix_fallocate copy_file_range splice getrandom unshare",
    socket: "SO_PEERCRED AF_NETLINK TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK SOCK_CLOEXEC SOCK_NONBLOCK",
    signal: "pidfd_send_signal sigtimedwait",
    resource: "prlimit",
    select: "epoll",
}


def hide(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and f"{arguments[0]}/".startswith(("/proc/", "/sys/")):
        if sys._getframe(1).f_globals["__name__"] == "threadpoolctl":  # it goes by sys.platform
            return
        raise FileNotFoundError(2, "No such file or directory", arguments[0])


psutil.PROCFS_PATH = str(Path(sys.prefix, "kernel"))
selectors.DefaultSelector = selectors.PollSelector
for module, names in MISSING.items():
    for name in names.split():
        vars(module).pop(name, None)
os.process_cpu_count = os.cpu_count  # Python 3.13 defines it with sched_getaffinity where that exists.
sys.addaudithook(hide)
