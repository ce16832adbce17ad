"""A program that stays in a login session for as long as a server, or its tasks, run in a scope of the user's manager.

Unless the user lingers, logind stops that manager when the last session is gone. A session is not gone while it has a
process, which is also why a server that stays in it survives the logout.

It runs by path, with the standard library only. Its argument is the scope's `cgroup.events`, and its standard input is
a pipe from the server.
"""

import contextlib
import os
import select
import sys


def main(events_file: str) -> None:
    sys.stdin.buffer.read()
    with contextlib.suppress(OSError), open(events_file, "rb") as events:  # systemd removes an empty cgroup.
        changes = select.poll()
        changes.register(events, select.POLLPRI)
        while b"populated 1" in os.pread(events.fileno(), 4096, 0):
            changes.poll(60_000)


if __name__ == "__main__":
    main(sys.argv[1])
