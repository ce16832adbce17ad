"""RPCs that consoles call and the SDK does not."""

import datetime as dt

from flyteidl2.org.domain_service_connect import DomainServiceClient
from flyteidl2.org.domain_service_pb2 import ListDomainsRequest
from flyteidl2.workflow.run_logs_service_connect import RunLogsServiceClient
from flyteidl2.workflow.run_logs_service_pb2 import TailLogsRequest
from flyteidl2.workflow.run_service_pb2 import GetActionDataRequest, WatchGroupsRequest

from wingbeat.control import LogLine

PROJECT = {"name": "default", "domain": "development"}


async def test_domains(plane):
    answer = await DomainServiceClient(plane.url).list_domains(ListDomainsRequest())
    assert [domain.id for domain in answer.domains] == ["development", "staging", "production"]


async def test_data_and_logs_from_the_run_services(plane, make):
    await plane.create("run")
    id = plane.action_id("run")
    assert (await plane.runs.get_action_data(GetActionDataRequest(action_id=id))).inputs == make.inputs(n=3)
    plane.logs.lines[plane.id("run"), 1] = [LogLine(dt.datetime.now(dt.UTC), "user", "hello")]
    stream = RunLogsServiceClient(plane.url).tail_logs(TailLogsRequest(action_id=id, attempt=1))
    assert [line.message async for each in stream for batch in each.logs for line in batch.lines] == ["hello\n"]


async def test_groups_follow_the_runs(plane, make):
    await plane.create("first")
    await plane.create("second")
    await plane.fails("first")
    stream = plane.runs.watch_groups(WatchGroupsRequest(project_id=PROJECT, request={"limit": 1}))
    (group,) = (await anext(stream)).task_groups
    assert (group.total_runs, group.average_failure_rate, group.error_counts.user_error) == (2, 0.5, 1)
    assert [status.run_name for status in group.recent_statuses] == ["second", "first"]
    await plane.create("third", task_spec=make.task_spec("env.other"))
    while len(groups := (await anext(stream)).task_groups) < 2:
        pass
    assert [(each.task_name, each.should_delete) for each in groups] == [("env.other", False), ("env.main", True)]
    await stream.aclose()


async def test_groups_of_a_closed_period_are_sent_once(plane):
    await plane.create("run")
    request = WatchGroupsRequest(project_id=PROJECT, end_date={"seconds": 1})
    assert [(each.sentinel, len(each.task_groups)) async for each in plane.runs.watch_groups(request)] == [(True, 0)]
