"""Whether anyone else can log in to this machine. A port on loopback is private only if nobody can."""

from __future__ import annotations

import os
import pwd
import sys
from pathlib import Path

FIRST_REGULAR_UID = 501 if sys.platform == "darwin" else 1000
NOBODY = 65534
PASSWD = Path("/etc/passwd")
DIRECTORY_USERS = "the users of its directory service"
_NO_SHELL = ("nologin", "false", "sync")


def other_users() -> list[str]:
    """The names of the other regular accounts that have a login shell, for a message. Empty if there are none.

    LDAP and SSSD usually list no accounts. If this user comes from there, so do others."""
    own = os.geteuid()
    accounts = (each for each in pwd.getpwall() if each.pw_uid >= FIRST_REGULAR_UID)
    others = {
        each.pw_name
        for each in accounts
        if each.pw_uid not in (own, NOBODY) and Path(each.pw_shell).name not in _NO_SHELL
    }
    return sorted(others) or ([DIRECTORY_USERS] if _is_from_directory(own) else [])


def _is_from_directory(uid: int) -> bool:
    if sys.platform == "darwin":  # Its own accounts are not in /etc/passwd either.
        return False
    try:
        name = pwd.getpwuid(uid).pw_name
    except KeyError:  # A container that was started with an arbitrary user id.
        return False
    return not any(line.startswith(f"{name}:") for line in PASSWD.read_text(errors="replace").splitlines())
