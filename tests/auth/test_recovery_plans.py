"""A plan needs the permissions of its run. test_routes.py has every route with every role."""

from .conftest import bearer


def test_a_plan_reads_no_task_or_data_of_another_project(team):
    _, key = team.user({"default": "runner"})

    def ask(**run):
        body = {"project": "default", "domain": "development", "run": run}
        return team.http.post("/wingbeat/recovery/plan", json=body, headers=bearer(key))

    task = {"domain": "development", "name": "env.main", "version": "1"}
    inputs = {"uri": f"{team.data}/storage/runs/local/other/development/inputs.pb"}
    assert ask(taskId=task | {"project": "default"}).status_code == 404
    assert ask(taskId=task | {"project": "other"}).status_code == 403
    assert ask(offloadedInputData=inputs).status_code == 403
    assert ask(taskId=3).status_code == 400
