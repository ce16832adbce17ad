"""Who may pause, who sees a pause, and the audit log. test_routes.py has every route with every role."""

import json

import httpx
from tests.support.waiting import until

from .conftest import PROGRAMS
from .test_tasks import as_user


def test_runners_and_tasks_pause_only_runs_and_other_projects_do_not_see_them(team, tmp_path):
    for name, role in (("pauser", "default=runner"), ("neighbour", "other=admin")):
        team.wingbeat("users", "add", name, "--role", role, "--folder", tmp_path / name)
    arguments = ("--folder", str(tmp_path), "--data", str(tmp_path))
    run = team.start("inside", "main", *arguments, options=("--name", "held"), cwd=PROGRAMS)
    until((tmp_path / "report").exists, 100, team.log_tail)

    def wingbeat(user, *words):
        return as_user(team, tmp_path / user, "wingbeat", *words, check=False).flat

    assert "Paused run default/development/held." in wingbeat("pauser", "pause", run, "--reason", "checking")
    assert "needs the admin role in all projects" in wingbeat("pauser", "pause", "--server")
    assert "needs the runner role in project 'default'" in wingbeat("neighbour", "resume", "default/development/held")
    assert "Nothing is paused" in wingbeat("neighbour", "pause", "--list")
    assert "by pauser (checking)" in team.wingbeat("status").out

    endpoint = json.loads((tmp_path / "report").read_text())["endpoint"]
    for path, body in (("server", {}), ("queue", {"queue": "gpu"})):
        refused = httpx.post(f"{endpoint}/wingbeat/pause/{path}", json=body)
        assert refused.status_code == 403 and "tasks and apps are runners" in refused.text

    assert "Resumed run" in wingbeat("pauser", "resume", run)
    entries = team.users("audit", name="pauser")
    assert [(each["operation"], each["project"], each["outcome"]) for each in entries] == [
        ("pause/run", "default", "ok"),
        ("pause/server", "", "denied"),
        ("resume/run", "default", "ok"),
    ]
    assert '"run": "held"' in entries[0]["target"] and "checking" in entries[0]["target"]
    team.flyte("abort", "run", run)
