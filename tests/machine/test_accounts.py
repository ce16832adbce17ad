"""Which accounts count as other users of the machine."""

import os
import pwd

import pytest

from wingbeat.machine.system import accounts


def account(name, uid, shell="/bin/bash"):
    return pwd.struct_passwd((name, "x", uid, uid, "", f"/home/{name}", shell))


ME = account("me", 1000)
SYSTEM = [account("root", 0), account("postgres", 110), account("nobody", 65534, "/bin/sh")]


@pytest.fixture
def machine(monkeypatch, tmp_path):
    def with_accounts(*listed, local="me:x:1000:1000::/home/me:/bin/bash\n"):
        (tmp_path / "passwd").write_text(local)
        monkeypatch.setattr(accounts, "PASSWD", tmp_path / "passwd")
        monkeypatch.setattr(os, "geteuid", lambda: ME.pw_uid)
        monkeypatch.setattr(pwd, "getpwall", lambda: [*SYSTEM, *listed])
        monkeypatch.setattr(pwd, "getpwuid", lambda _: ME)
        return accounts.other_users()

    return with_accounts


def test_system_accounts_and_accounts_without_a_shell_do_not_count(machine):
    assert machine(ME, account("nixbld1", 30001, "/usr/sbin/nologin"), account("ftp", 1002, "/bin/false")) == []


def test_other_regular_accounts_are_named(machine):
    assert machine(ME, account("second", 1001), account("third", 200_000, "")) == ["second", "third"]


def test_a_user_of_a_directory_that_lists_nobody_is_not_alone(machine):
    assert machine(local="root:x:0:0::/root:/bin/bash\n") == [accounts.DIRECTORY_USERS]
