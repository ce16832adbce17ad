"""A cluster without accounting, whose hosts cache missing names as NFS clients do."""

import pytest
from tests.support.waiting import until

from .conftest import events, lines, serving, started


@pytest.fixture(scope="module")
def server(stale_cluster):
    with serving(stale_cluster, slurm_queues={"cpu": "--partition=main"}) as server:
        yield server


def gate(server, name):
    """Its path past the caches, so that a task sees it at once."""
    return f"/run/cluster/shared/{server.project.removeprefix('/srv/')}/{name}"


def test_late_files_are_awaited_after_a_relaunch_and_after_a_task_that_stored_nothing(server, stale_cluster):
    data = server.start("jobs", "data")
    relaunched = server.start("jobs", "waits", "--gate", gate(server, "again"))
    stale_cluster.shell(f"scancel --signal=KILL {started(server, 'again')}")
    started(server, "again", 2)
    (server.home / "again").touch()
    done = server.finish(relaunched)
    assert (done["phase"], done["root"]["attempts"]) == ("SUCCEEDED", 1), done["root"]
    assert events(done).count("system failure") == 1 and "waiting for the shared file system" in events(done)
    done = server.finish(data)
    assert done["outputs"] and done["outputs"][0] == ["rows"] * 3, done["root"]


def test_jobs_that_slurm_has_forgotten_are_decided_by_their_results(server, stale_cluster):
    ends, killed = (server.start("jobs", "waits", "--gate", gate(server, name)) for name in ("ends", "killed"))
    jobs = {name: started(server, name) for name in ("ends", "killed")}
    server.kill()
    (server.home / "ends").touch()
    (node,) = (job["node"] for job in stale_cluster.jobs() if job["id"] == jobs["killed"])
    stale_cluster.shell(f"kill -9 $(scontrol listpids {jobs['killed']} | awk '$4 == 0 {{print $1}}')", f"root@{node}")
    until(lambda: not stale_cluster.jobs("all"), 180, lambda: stale_cluster.jobs("all"), interval=1)
    (server.home / "killed").touch()
    server.up()
    done = server.finish(ends)
    assert done["phase"] == "SUCCEEDED" and "system failure" not in events(done)
    assert "after the gate" in server.logs(ends)
    done = server.finish(killed)
    assert (done["phase"], done["root"]["attempts"]) == ("SUCCEEDED", 1)
    assert f"[JobLost] Slurm job {jobs['killed']}" in events(done)


def test_uploads_of_running_jobs_survive_a_restart_and_those_of_killed_jobs_are_removed(server, stale_cluster):
    runs = [server.start("uploads", "dataset", "--gate", gate(server, "upload"))]
    runs += [server.start("uploads", "held_open", "--gate", gate(server, "upload"), "--name", "a.kept")]
    started(server, "upload", 2)
    runs += [server.start("uploads", "held_open", "--gate", gate(server, "upload"), "--name", "a.killed")]
    job, storage = started(server, "upload", 3), server.home / "shared/storage"
    server.kill()
    (leftover,) = storage.glob(".incoming/*.killed")
    stale_cluster.shell(f"scancel --signal=KILL {job}")
    server.up()
    until(lambda: not leftover.exists(), 120, server.log_tail)
    started(server, "upload", 4)
    (server.home / "upload").touch()
    phases = [server.finish(run)["phase"] for run in runs]
    stored = sorted(int(path.read_text()) for path in storage.glob("raw/**/train/*/x"))
    assert (phases, len(stored)) == (["SUCCEEDED"] * 3, 1500)
    assert stored == list(range(1500))
    assert [path.read_text() for path in storage.glob("raw/**/a.k*")] == ["before, after"] * 2
    assert not any((storage / ".incoming").iterdir())


def test_a_task_gets_one_sigterm_although_slurm_signals_every_process(server, stale_cluster):
    gates = {"waits": gate(server, "function"), "script_waits": gate(server, "script")}
    runs = [server.start("signals", task, "--gate", path) for task, path in gates.items()]
    stale_cluster.shell(f"scancel {started(server, 'function')} {started(server, 'script')}")
    for name in ("function", "script"):
        started(server, name, 2)
        assert lines(server, f"{name}.signals") == ["TERM"]
        (server.home / name).touch()
    assert [server.finish(run)["phase"] for run in runs] == ["SUCCEEDED"] * 2
