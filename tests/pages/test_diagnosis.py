"""Input summaries, grouped failures, comparisons and the overview, on both databases."""

import datetime as dt
from types import SimpleNamespace

import pytest
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import TriggerAutomationSpec
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskSpec
from flyteidl2.trigger.trigger_definition_pb2 import TriggerSpec

from wingbeat.apps.local.certificates import Authority
from wingbeat.auth import Principal, Role, acting_as
from wingbeat.control.deployments.ticks import Tick, Ticks
from wingbeat.control.deployments.triggers import put_trigger
from wingbeat.control.rpc.errors import Missing
from wingbeat.database.records import describe_record
from wingbeat.database.removals import remove_run
from wingbeat.logs.seek import scan
from wingbeat.resources import CacheStatus, ErrorInfo
from wingbeat.server.api import input_index, server_status
from wingbeat.server.api.failures import Failures
from wingbeat.server.api.logs import line_text
from wingbeat.server.api.overview import overview
from wingbeat.server.api.query import InputSearchQuery, OverviewQuery
from wingbeat.server.api.report_hosts import with_listener
from wingbeat.server.api.triggers import OverlapRequest, change_overlap
from wingbeat.settings.model import Settings

from .made import START, P, file_literal
from .test_console_api import database_at as database_at
from .test_console_api import get

TRIGGER = ("local", "shop", "development", "env.main", "daily")


async def shards(make, count):
    run = (await make.root(phase=P.SUCCEEDED)).run_id
    for i in range(count):
        options = {"city": "New Århus" if i % 2 else "100%", "odd": bool(i % 2)}
        uri = await make.inputs(f"s{i}", i=i, options=options, file=file_literal(f"/data/x/{i}.csv"), text="a\0\nb=1")
        await make.action(run, f"s{i}", parent="a0", name="shard", input_uri=uri, phase=P.SUCCEEDED)
    return run


async def stored_summaries(served):
    return await served.db.read(lambda c: c.query("SELECT name FROM input_summaries"))


async def test_only_the_requested_inputs_are_read_once_and_pruned_with_the_data(served):
    run = await shards(served.make, 3)
    summary = {"i": "1", "options.city": "New Århus", "options.odd": "True", "file": "1.csv", "text": "a\ufffd b=1"}
    for _ in range(2):
        assert await get(served, "inputs", run=run.run, actions="s1,unknown") == {"s1": summary}
        await served.make.storage.delete_prefix(served.make.storage.join("s1"))
    assert await stored_summaries(served) == [("s1",)]
    assert await served.db.write(lambda c: remove_run(c, run, [], records=False))
    assert await get(served, "inputs", run=run.run, actions="s1") == {"s1": {}}
    assert "at most 100" in (await get(served, "inputs", 400, run=run.run, actions="a," * 101))["message"]


async def test_a_search_reads_in_batches_and_matches_whole_values(served, monkeypatch):
    monkeypatch.setattr(input_index, "READS_PER_SEARCH", 5)
    monkeypatch.setattr(input_index, "MAX_MATCHES", 6)
    run = await shards(served.make, 12)
    await served.make.storage.put(served.make.storage.join("s2", "inputs.pb"), b"damaged")
    pages = [await get(served, "input-search", run=run.run, search="csv") for _ in range(3)]
    assert [(page["unread"], page["truncated"]) for page in pages] == [(7, False), (2, True), (0, True)]
    for search, expected in {
        "i=1": ["s1"],
        "i = 1": ["s1"],
        "1.CSV": ["s1", "s11"],
        "city=new Århus i=3": ["s3"],
        'city="NEW åRHUS" i=3': ["s3"],
        "shard i=7": ["s7"],
        "merge i=7": [],
        "i=1e1": ["s10"],
        "odd=true i=4": [],
        "%": ["s0", "s10", "s4", "s6", "s8"],
        "b=1": [],
    }.items():
        assert (await get(served, "input-search", run=run.run, search=search))["actions"] == expected, search


async def test_a_search_takes_other_spellings_of_a_value(served):
    run = (await served.make.root(phase=P.SUCCEEDED)).run_id
    inputs = {"lr": 1e-5, "one": 1.0, "big": 2.0**53, "day": "2026-01-02T00:00:00Z", "wait": "1800s"}
    await served.make.action(run, "s", parent="a0", input_uri=await served.make.inputs("s", **inputs))
    for search in ("lr=1e-5", "lr=0.00001", "one=1", "day=2026-01-02", "day=2026-01-02T09:00+09:00", "wait=PT30M"):
        assert (await get(served, "input-search", run=run.run, search=search))["actions"] == ["s"], search
    for search in ("wait=30m", "wait=0.5h", "wait=29m60s"):
        assert (await get(served, "input-search", run=run.run, search=search))["actions"] == ["s"], search
    assert not (await get(served, "input-search", run=run.run, search=f"big={2**53 + 1}"))["actions"]


@pytest.mark.parametrize("padding", [40, 200])
async def test_long_values_that_differ_only_in_the_middle_are_told_apart(served, padding):
    def uri(region):
        return f"s3://lake/{'x' * padding}/region={region}/{'y' * padding}/part-0.parquet"

    run = (await served.make.root(phase=P.SUCCEEDED)).run_id
    for name in ("eu", "us"):
        await served.make.action(run, name, parent="a0", input_uri=await served.make.inputs(name, path=uri(name)))
    labels = await get(served, "inputs", run=run.run, actions="eu,us")
    assert labels["eu"] != labels["us"]
    for region, expected in {"eu": ["eu"], "US": ["us"], "nowhere": []}.items():
        assert (await get(served, "input-search", run=run.run, search=f"path={uri(region)}"))["actions"] == expected


def test_a_log_search_goes_by_the_visible_text(tmp_path):
    (tmp_path / "log").write_text("1 U \x1b[31mRed\x1b[0m plain\n")
    assert [len(list(scan(str(tmp_path / "log"), text, 0, None))) for text in ("red plain", "31m")] == [1, 0]


async def test_inputs_are_also_read_from_a_storage_that_is_no_folder(served):
    run = await shards(served.make, 20)
    query = InputSearchQuery(project=run.project, domain=run.domain, run=run.run, search="i=19")
    found = await input_index.search(served.db, SimpleNamespace(get=served.make.storage.get), served.masks, query)
    assert found["actions"] == ["s19"]


async def test_errors_that_differ_only_in_their_values_form_a_group(served):
    root = await served.make.root()
    messages = ["no row 7 in '/a/b'", "no row -12 in 'orders'", "can't open /a/b", "can't open s3://c/d", "empty"]
    for index, message in enumerate(messages):
        child = await served.make.action(root.run_id, f"c{index}", parent="a0", name="load", at=index)
        await served.make.go(child, P.FAILED, error=ErrorInfo(message, "OSError", traceback="x" * 10**4 * index))
    await served.make.go(root, P.FAILED, error=ErrorInfo("empty", "OSError"))
    groups = (await get(served, "failures", run=root.run))["groups"]
    assert [each["actions"] for each in groups] == [["c3", "c2"], ["c1", "c0"], ["c4"]]


async def finished(served, name, *, at=0, image="a:1", child_image="a:1", run_spec=b"", **inputs):
    make = served.make
    root = await make.root(name, at=at, input_uri=await make.inputs(name, **inputs), run_spec=run_spec)
    child = await make.action(root.run_id, "c", parent="a0", name="step", at=at)
    for id, uri in ((root, image), (child, child_image)):
        record, spec = await make.records.get(id), TaskSpec(task_template={"container": {"image": uri}})
        await served.db.write(lambda c, r=record, s=spec: describe_record(c, r, s.SerializeToString()))
        await make.go(id, P.SUCCEEDED, at=at, took=1 + at, cache_status=CacheStatus.POPULATED)


async def test_a_comparison_sees_changes_that_its_text_cuts_off(served):
    row = {"a": 1, "b": 2}
    await finished(served, "old", long="x" * 5000 + "a", same=row, order=row, nested=[[1], [2]], gone=1)
    changed = {"long": "x" * 5000 + "b", "same": row, "order": {"b": 2, "a": 1}, "nested": [[1, 2]]}
    await finished(served, "new", at=2, image="a:2", child_image="b:1", **changed)
    seen = await get(served, "compare", run="new", base="old")
    assert [each["name"] for each in seen["inputs"]["values"] if each["changed"]] == ["long", "order", "nested", "gone"]
    assert seen["code"] == [{"name": "Image", "before": "a:1", "after": "a:2", "changed": True}]
    (task,) = seen["tasks"]
    assert (task["after"]["mean_ms"] - task["before"]["mean_ms"], task["changes"][0]["after"]) == (2000, "b:1")
    await served.make.storage.delete_prefix(served.make.storage.join("old"))
    assert "was deleted" in (await get(served, "compare", run="new", base="old"))["inputs"]["problem"]


async def test_a_comparison_shows_a_difference_that_the_texts_leave_out(served):
    def values(n):
        items = [*range(120), n, 0]
        wide = {f"k{index}": n * (index == 250) for index in range(300)}
        return {"items": items, "config": {"rows": [{"a": items}]}, "text": f"{'x' * 5000}{n}", "wide": wide}

    await finished(served, "old", **values(1))
    await finished(served, "new", at=2, **values(2))
    found = (await get(served, "compare", run="new", base="old"))["inputs"]["values"]
    for side, n in (("before", 1), ("after", 2)):
        assert {each["name"]: each[side] for each in found} == {
            "items": f"First difference, at [120]:\n{n}",
            "config.rows": f"First difference, at [0].a[120]:\n{n}",
            "text": f"First difference, at character 5,001:\n…{'x' * 100}{n}",
            "wide": f"First difference, at .k250:\n{n}",
        }


async def test_the_field_that_differs_is_marked_and_not_its_whole_object(served):
    same = {"name": "a", "layers": {"depth": 3, "width": 8}}
    await finished(served, "old", config={**same, "gone": None}, same=same, kind=same)
    await finished(served, "new", at=2, config={**same, "layers": {"depth": 4, "width": 8}}, same=same, kind=1)
    values = (await get(served, "compare", run="new", base="old"))["inputs"]["values"]
    assert [(each["name"], each["changed"]) for each in values] == [
        *(("config.name", False), ("config.layers.depth", True), ("config.layers.width", False)),
        *(("config.gone", True), ("same", False), ("kind", True)),
    ]
    assert (values[1]["before"], values[1]["after"]) == ("3", "4")
    assert "input config.layers.depth" in (await get(served, "cache-miss", run="new"))["reason"]


async def test_a_duration_is_shown_in_its_largest_units_and_found_in_any(served):
    run = (await served.make.root()).run_id
    wait = Literal(scalar={"primitive": {"duration": {"seconds": 30600}}})
    await served.make.action(run, "s", parent="a0", input_uri=await served.make.inputs("s", wait=wait))
    assert await get(served, "inputs", run=run.run, actions="s") == {"s": {"wait": "8h30m"}}
    for search in ("wait=8h30m", "wait=510m", "wait=PT30600S"):
        assert (await get(served, "input-search", run=run.run, search=search))["actions"] == ["s"], search
    for search in ("wait=inf", "wait=1e400s", "wait=99999999999999999999d"):
        assert (await get(served, "input-search", run=run.run, search=search))["actions"] == [], search


async def test_a_lookup_that_waits_for_the_storage_is_no_cache_miss(served):
    await finished(served, "first", n=1)
    root = await served.make.root("second", at=2, input_uri=await served.make.inputs("second", n=1))
    await served.make.go(root, P.WAITING_FOR_RESOURCES, at=2, cache_status=CacheStatus.LOOKUP_FAILURE)
    assert (await get(served, "cache-miss", run="second"))["reason"] == ""


async def test_a_cache_miss_is_explained_by_earlier_runs_only(served):
    await finished(served, "first", n=1)
    await finished(served, "second", at=2, n=2)
    await finished(served, "third", at=10, n=1)
    await finished(served, "forced", at=30, n=1, run_spec=RunSpec(overwrite_cache=True).SerializeToString())
    reasons = {"first": "No earlier", "second": "Changed: input n.", "third": "is unchanged", "forced": "overwrite"}
    for run, reason in reasons.items():
        assert reason in (await get(served, "cache-miss", run=run))["reason"]


async def missed_ticks(db):
    due = dt.datetime.now(dt.UTC)
    await db.write(lambda c: put_trigger(c, TRIGGER, TriggerSpec(), TriggerAutomationSpec(), "owner"))
    await Ticks(db).record(TRIGGER, Tick(due, due, "missed", count=3))


async def test_the_overview_counts_its_period_and_the_callers_projects(served):
    now = (dt.datetime.now(dt.UTC) - START).total_seconds()
    for name, hours in (("old", 30), ("recent", 2.5), ("new", 0.5)):
        root = await served.make.root(name, at=now - hours * 3600)
        await served.make.go(root, P.FAILED, error=ErrorInfo(f"after {hours} h", "Late"))
    busy = await served.make.root("busy", at=now - 40 * 3600, phase=P.RUNNING)
    await served.make.action(busy.run_id, "child", parent="a0")
    await missed_ticks(served.db)
    seen = (await served.http.get("/wingbeat/v1/overview")).json()
    assert [each["failed"] for each in seen["history"]] == [0] * 21 + [1, 0, 1]
    assert [[run["run"] for run in each["runs"]] for each in seen["failures"]["groups"]] == [["new", "recent"]]
    assert [(each["name"], each["outcome"], each["ticks"]) for each in seen["schedules"]] == [("daily", "missed", 3)]
    assert seen["projects"] == [{"project": "shop", "runs": 2, "failed": 2, "running": 1, "waiting": 1}]
    with acting_as(Principal("guest", {"other": Role.ADMIN})):
        hidden = await overview(served.db, Failures(), None, None, OverviewQuery())
    assert hidden.pop("signals") == {"total": 0, "actions": []}
    assert hidden.pop("failures") == {"groups": [], "total": 0, "token": ""}
    assert not any(each["failed"] for each in hidden.pop("history")) and not any(hidden.values())


async def test_a_new_overlap_policy_keeps_the_rest_of_the_trigger(served):
    await missed_ticks(served.db)
    (before,) = await get(served, "triggers")
    await change_overlap(served.db, OverlapRequest(*TRIGGER[1:], "skip"))
    assert await get(served, "triggers") == [before | {"overlap": "skip"}]
    with pytest.raises(Missing):
        await change_overlap(served.db, OverlapRequest(*TRIGGER[1:4], "typo", "skip"))


async def test_expiring_and_unreadable_certificates_are_problems(tmp_path, monkeypatch):
    (api := tmp_path / "api.pem").write_text(
        "".join(Authority(tmp_path).certificate(("localhost",), dt.datetime.now(dt.UTC)))
    )
    files = server_status.certificate_files(SimpleNamespace(apps_certificate=str(tmp_path / "gone.pem")), api)
    monitor = server_status.ServerMonitor(tmp_path, files, {"disk": "nearly full"})
    status = await monitor.status()
    assert [each.partition(":")[0] for each in status["problems"]] == ["disk", "Apps certificate cannot be read"]
    expires = status["certificates"][0]["expires"]
    monkeypatch.setattr(server_status, "now", lambda: expires - dt.timedelta(days=5))
    assert f"API certificate expires on {expires.date()}. Renew it." in (await monitor.status())["problems"]


@pytest.mark.parametrize("host", ["*", "https://cdn.example", "a.example;sandbox", "'self'", "a.example/path"])
def test_report_hosts_must_be_host_names(host):
    with pytest.raises(ValueError, match="expected host names"):
        Settings(report_hosts=(host,))


def test_the_listener_of_a_report_follows_its_doctype():
    assert with_listener(b"\n<!DOCTYPE html><p>").startswith(b"\n<!DOCTYPE html><script>")
    assert with_listener(b"<p>").endswith(b"</script><p>")


def test_a_log_line_keeps_only_its_colour_codes():
    assert line_text("1%\r\x1b[2K\x1b]0;title\x07\x1b[32mdone") == {"text": "done", "styled": "\x1b[32mdone"}
    assert line_text("plain") == {"text": "plain"}
    assert "styled" not in line_text("\x1b[32m" + "x" * 5000)


async def test_reserved_disk_space_does_not_count_as_used(tmp_path, monkeypatch):
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=250, used=20, free=70))
    status = await server_status.ServerMonitor(tmp_path, {}, {}).status()
    assert (status["disk_total"] - status["disk_free"], status["disk_free"]) == (20, 70)


async def test_a_failure_leaves_the_overview_when_someone_follows_it_up(served):
    async def run(name, phase, relation=0, earlier=""):
        spec = RunSpec(relation={"relation_type": relation, "related_to": {"name": earlier}})
        root = await served.make.root(name, run_spec=spec.SerializeToString(), at=next(seconds))
        await served.make.go(root, phase, error=ErrorInfo(name, name) if phase is P.FAILED else None, final=True)

    seconds, recover = iter(range(99)), RelationType.RELATION_TYPE_RECOVER
    for name in ("left", "fixed", "repeated", "retried", "abandoned"):
        await run(name, P.FAILED)
    await run("fix", P.SUCCEEDED, recover, "fixed")
    await run("repetition", P.RUNNING, RelationType.RELATION_TYPE_RERUN, "repeated")
    await run("retry", P.FAILED, recover, "retried")
    await run("stopped", P.ABORTED, recover, "abandoned")
    for query, listed in ({"unrecovered": "true"}, 3), ({}, 6):
        found = (await served.http.get("/wingbeat/v1/overview", params=query)).json()["failures"]
        assert {each["code"] for each in found["groups"]} >= {"left", "retry", "abandoned"}
        assert found["total"] == len(found["groups"]) == listed
    later = await served.http.get("/wingbeat/v1/shop/development/follow-ups?run=fixed")
    assert later.json() == [{"run": "fix", "phase": "succeeded", "recovers": True}]


async def test_calls_count_children_and_time_only_those_that_ran(served):
    make = served.make
    root = await make.root("r")
    for name, phase, took, cache in (
        ("a", P.SUCCEEDED, 2.02, 0),
        ("b", P.FAILED, 4.02, 0),
        ("c", P.RECOVERED, 0.1, 0),
        ("d", P.SUCCEEDED, 0.1, CacheStatus.HIT),
        ("e", P.RUNNING, 0, 0),
    ):
        child = await make.action(root.run_id, name, parent="a0", name="shard")
        await make.go(child, phase, took=took, cache_status=CacheStatus(cache), final=True)
    await make.go(root, P.SUCCEEDED, final=True)
    (task,) = await get(served, "calls", task="env.shard")
    assert (task["calls"], task["failed"], task["mean_ms"]) == (5, 1, pytest.approx(3000, abs=25))
    (run,) = (await served.http.get("/wingbeat/v1/runs?details=true&hide_builds=true")).json()["runs"]
    assert run["failed_actions"] == 1
