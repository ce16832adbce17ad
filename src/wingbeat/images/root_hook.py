"""Mounts Wingbeat's built environments read-only for this process and its children, because root ignores permissions.

A copy in each environment's site-packages is imported when a server that runs as root starts that Python.
Standard library only, Python 3.10 syntax.
"""

import os
import sys

_NEW_MOUNTS, _READ_ONLY, _REMOUNT, _BIND, _RECURSIVE, _SLAVE = 0x20000, 0x1, 0x20, 0x1000, 0x4000, 0x80000
_NO_SUID_DEVICES_OR_EXEC = 0xE


def _mount_read_only(folder: bytes) -> None:
    import ctypes

    libc = ctypes.CDLL(None)
    kept = os.statvfs(folder).f_flag & _NO_SUID_DEVICES_OR_EXEC
    mounts = ((b"/", _RECURSIVE | _SLAVE), (folder, _BIND), (folder, _REMOUNT | _BIND | _READ_ONLY | kept))
    if libc.unshare(_NEW_MOUNTS) == 0:  # `wingbeat doctor` reports hosts that forbid it.
        for path, flags in mounts:
            if libc.mount(path, path, None, ctypes.c_ulong(flags), None) != 0:
                return


if __name__ == "_wingbeat_read_only" and sys.platform == "linux":
    _environments = __file__.rsplit("/", 5)[0]  # envs/<digest>/lib/python3.x/site-packages/<this file>
    if os.access(__file__, os.W_OK):
        _mount_read_only(os.fsencode(_environments))
