"""What the commands say and do when two servers meet at a storage folder."""

import json
import os
import socket
import sqlite3
from contextlib import closing

from tests.support.waiting import until

from wingbeat.storage.layout import OWNER_RECORD

from .sites import token


def test_a_second_server_is_refused_until_it_takes_over_and_then_the_first_stops(cli, tmp_path):
    shared = {"WINGBEAT_STORAGE": str(tmp_path / "shared")}
    second = shared | {"WINGBEAT_DATA_DIR": str(tmp_path / "second/data")}
    assert cli("up", "--detach", **shared).code == 0
    first = cli.folder.server()
    refused = cli("up", "--detach", **second)
    assert refused.code == 4 and refused.err.startswith("Error: the storage ")
    assert f"belongs to the data folder {cli.data} on host {socket.gethostname()}" in refused.err
    assert cli("up", "--detach", "--take-over", token(refused.err), **second).code == 0
    until(lambda: not first.is_alive(), 60, cli.folder.log_file.read_text)
    assert f"belongs to the data folder {tmp_path}/second/data" in cli.folder.log_file.read_text()


def test_a_moved_storage_is_reported_and_one_that_was_taken_over_survives_a_reset(cli, tmp_path):
    assert cli("up", "--detach").code == cli("stop").code == 0
    moved = cli.data.rename(tmp_path / "moved")
    here = {"WINGBEAT_DATA_DIR": str(moved)}
    assert f"the storage {moved}/storage was at {cli.data}/storage" in cli("up", "--detach", **here).text
    assert cli("stop", **here).code == 0
    other = {"WINGBEAT_STORAGE": str(moved / "storage")}
    assert cli("up", "--detach", "--take-over", token(cli("up", "--detach", **other).err), **other).code == 0
    refused = cli("reset", "--yes", **here)
    assert refused.code == 4 and f"belongs to the data folder {cli.data}" in refused.err
    assert (moved / "wingbeat.db").exists() and (moved / "storage" / OWNER_RECORD).exists()


def test_servers_that_shared_their_storage_before_the_upgrade_start_and_keep_its_uploads(cli, tmp_path):
    upload = tmp_path / "shared/uploads/local/default/development/abc/code.tar.gz"
    upload.parent.mkdir(parents=True)
    upload.touch()
    os.utime(upload, (0, 0))
    assert cli("up", "--detach").code == cli("stop").code == 0
    with closing(sqlite3.connect(cli.data / "wingbeat.db")) as db:
        db.executescript(
            "DROP TABLE installation; DROP TABLE seen_owners; DELETE FROM schema_migrations WHERE number = 24"
        )
    owner = {"home": "other", "host": "login2", "folder": "/var/tmp/data"}
    (tmp_path / "shared" / OWNER_RECORD).write_text(json.dumps({"place": str(tmp_path / "shared"), "owners": [owner]}))
    warning = "is shared with the data folder /var/tmp/data on host login2"
    assert warning in cli("up", "--detach", "--storage", tmp_path / "shared").out
    pruned = cli("prune", "--yes")
    assert pruned.code == 0 and warning in pruned.err and upload.exists()


def test_commands_on_another_login_node_name_the_host(cli, tmp_path):
    owner = {"home": "other", "host": "login2", "folder": str(cli.data)}
    (tmp_path / OWNER_RECORD).write_text(json.dumps({"place": str(tmp_path), "owners": [owner]}))
    for words, code in (("status", 3), ("stop", 3), ("prune", 3), ("images prune", 4)):
        result = cli(*words.split(), WINGBEAT_SLURM_FOLDER=str(tmp_path))
        assert result.code == code and "on host login2" in result.text and "ssh login2" in result.text, words
    facts = json.loads(cli("status", "-o", "json", WINGBEAT_SLURM_FOLDER=str(tmp_path)).out)
    assert (facts["state"], facts["host"]) == ("elsewhere", "login2")
