"""What a launch takes from the host: variables, temporary space, and how its memory is counted."""

import json
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from machine_support import ended, until

SHOW = "import json, os; print(json.dumps(dict(os.environ)))"


async def test_host_variables_are_defaults_and_are_not_stored(folders, monkeypatch):
    host = {"HTTP_PROXY": "http://me:pw9@127.0.0.1:1", "DO_NOT_TRACK": "1", "LD_LIBRARY_PATH": "/l", "TEAM_A": "a"}
    for name, value in {**host, "https_proxy": "x", "no_proxy": ".corp", "NO_PROXY": "", "OTHER": "b"}.items():
        monkeypatch.setenv(name, value)
    own = {"HTTPS_PROXY": "own", "NO_PROXY": "mine", "_U_EP_OVERRIDE": "http://server:1"}
    async with folders.running(pass_env=["TEAM_*"]) as machine:
        await machine.launch(folders.python("t", SHOW, env=own))
        await ended(machine, "t")
    env = json.loads(folders.output("t")[0])
    assert host.items() <= env.items() and not {"OTHER", "https_proxy"} & env.keys()
    assert env["NO_PROXY"] == env["no_proxy"] == ".corp,mine,server"
    assert "/usr/local/bin" in env["PATH"].split(":")
    assert "pw9" not in (folders.state / "t" / "request.json").read_text()


async def test_tmpdir_is_short_on_the_servers_disk_and_removed(folders, tmp_path, monkeypatch):
    scratch = tmp_path / ("long" * 25)
    scratch.mkdir()
    (tmp_path / "precious").touch()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    script = f'echo $TMPDIR; cd "${{TMPDIR:?}}" && mkdir d && ln -s {tmp_path} d/link && chmod 500 d'
    async with folders.running() as machine:
        await machine.launch(folders.spec("t", "sh", "-c", script))
        assert (await ended(machine, "t")).exit_code == 0
        given = Path(folders.output("t")[0])
        assert len(str(given)) <= 39 and given.resolve().is_relative_to(scratch)
        await machine.forget("t")
        assert not given.exists()
    assert (tmp_path / "precious").exists() and not list(scratch.iterdir()) and not given.parent.is_symlink()


async def test_launches_go_on_after_the_socket_folder_is_removed(folders):
    async with folders.running() as machine:
        await machine.launch(folders.spec("before", "sh", "-c", "echo up; sleep 600"))
        await until(lambda: folders.output("before"))
        shutil.rmtree(folders.runtime)
        await machine.launch(folders.spec("after", "true", preload=("wingbeat_apart_x",)))
        await machine.launch(folders.spec("same", "true"))
        assert [(await ended(machine, token)).exit_code for token in ("after", "same")] == [0, 0]
        assert folders.alive() == {"before"}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to create a folder of another user")
async def test_a_socket_folder_of_another_user_is_refused(folders):
    os.chown(folders.runtime, 12345, 12345)
    with pytest.raises(PermissionError, match="belongs to another user"):
        await folders.machine().start()


async def test_the_watchdog_counts_shared_memory_but_not_mapped_files(folders):
    touch = "; [m[i] for i in range(0, len(m), 4096)]; print('mapped'); time.sleep(600)"
    of_file = "f = tempfile.TemporaryFile(dir='/var/tmp'); f.truncate(150 << 20); m = mmap.mmap(f.fileno(), 0)"
    async with folders.running(memory_limits="watchdog") as machine:
        for token, code in (("file", of_file), ("shared", "m = mmap.mmap(-1, 150 << 20)")):
            program = f"import mmap, tempfile, time; {code}{touch}"
            await machine.launch(folders.python(token, program, memory_limit=60 << 20))
            await until(lambda: folders.output("file"))
        # The check that catches the second has also seen the first with its whole file mapped.
        assert (await ended(machine, "shared")).out_of_memory
        assert not (await machine.observe("file")).out_of_memory
