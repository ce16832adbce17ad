"""/wingbeat/v1 on both databases."""

import pytest

from wingbeat import __version__
from wingbeat.cli.server import VERSION_PATH
from wingbeat.logs import seek as log_files
from wingbeat.resources import ErrorInfo, Reason
from wingbeat.resources.event_data import Retry

from . import made
from .made import START, P

API = "/wingbeat/v1/shop/development"


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def database_at(request, tmp_path):
    if request.param == "sqlite":
        return tmp_path / "test.db"
    return request.getfixturevalue("migrated_postgresql_url")


async def get(served, resource, status=200, **params):
    answer = await served.http.get("/wingbeat/v1/runs" if resource == "runs" else f"{API}/{resource}", params=params)
    assert answer.status_code == status, answer.text
    return answer.json()


async def test_the_cursor_misses_no_change(served):
    run = await made.fan_out(served.make, size=20)
    page, seen = {"cursor": ""}, {}

    async def advance():
        page.update(await get(served, "actions", run=run.run, cursor=page["cursor"], limit=4))
        seen.update({each["id"]: each["phase"] for each in page["actions"]})
        return len(page["actions"])

    await advance()
    await served.make.go(run.action("a0"), P.FAILED)
    await served.make.action(run, "backdated", parent="a0", at=-5)
    while await advance():
        pass
    assert (len(seen), seen["a0"], seen["backdated"]) == (27, "failed", "queued")
    seen.clear()
    changed = await served.make.records.set_abort(run, "all in one revision", "")
    while await advance():
        pass
    assert len(seen) == changed > 4


async def test_backoff_is_separated_from_queued_time(served):
    root = await served.make.root(at=-2)
    await served.make.go(root, P.FAILED, at=-1, final=False)
    retry = Reason("attempt 2 of 2 queued, starting in 1.5 s", START, data=Retry(2, 2, 1.5))
    await served.make.go(root, P.QUEUED, attempt=2, reasons=(retry,))
    await served.make.go(root, P.SUCCEEDED, attempt=2, at=2)
    (action,) = (await get(served, "actions", run="run-1"))["actions"]
    assert [(attempt, kind, end - start) for attempt, kind, start, end in action["spans"]] == [
        *[(1, "queued", 1020), (1, "starting", 20), (1, "running", 960)],
        *[(2, "backoff", 1500), (2, "queued", 520), (2, "starting", 20), (2, "running", 960)],
    ]


async def test_runs_are_searched_filtered_and_paged(served):
    await made.success(served.make, "good")
    await made.failure(served.make, "bad")
    await served.make.root("newest", project="other", at=9, name="train")
    for params, names in [
        ({}, "newest good bad"),
        ({"start": 1, "limit": 1}, "good"),
        ({"project": "other"}, "newest"),
        ({"task": "env.main", "phase": "failed"}, "bad"),
        ({"search": "TRAIN"}, "newest"),
        ({"search": "ValueError: depth must be positive, not -3"}, "bad"),
        ({"search": "team=ml"}, "good"),
        ({"search": "%'"}, ""),
    ]:
        assert [run["run"] for run in (await get(served, "runs", **params))["runs"]] == names.split()
    assert [(await get(served, "runs", start=start, limit=2))["more"] for start in (0, 1)] == [True, False]


async def test_runs_are_found_by_the_note_that_the_list_shows(served):
    error = ErrorInfo('no "Région" for a=1 \\u0000\0', "KeyError", "USER")
    await served.make.go(await served.make.root("failed"), made.P.FAILED, error=error)
    await served.make.root("aborted", phase=made.P.ABORTED, abort_reason="wrong month")
    await served.make.root("foreign", phase=made.P.ABORTED, abort_reason="Échec de l'ΟΔΌΣ İß")
    for search, names in {
        'keyerror: NO "Région" for a=1': ["failed"],
        "wrong month": ["aborted"],
        "a=1": ["failed"],
        "a=2": [],
        "RÉGION": ["failed"],
        "échec de l'οδός": ["foreign"],
        "ÉCHEC": ["foreign"],
        "echec": [],
        "İß": ["foreign"],
        "ValueError: no": [],
        "message": [],
    }.items():
        assert [run["run"] for run in (await get(served, "runs", search=search))["runs"]] == names, search


async def test_what_waits_says_why(served):
    run = (await made.fan_out(served.make, size=10)).run
    assert (await get(served, "why", run=run))["why"] == "waiting for 5 children"
    assert "8 of 8 CPUs" in (await get(served, "why", run=run, action="sq00009"))["why"]
    waiting = (await get(served, "capacity", limit=1))["waiting"]
    assert (waiting["total"], [each["action"] for each in waiting["actions"]]) == (3, ["sq00007"])


async def test_a_story_lists_the_oldest_children_and_points_to_a_later_one_that_failed(served):
    root = await served.make.root(phase=P.RUNNING)
    for number, phase in enumerate([P.SUCCEEDED, *[P.QUEUED] * 6, P.FAILED]):
        child = await served.make.action(root.run_id, f"c{number}", parent="a0", at=number, phase=phase)
        await served.make.records.set_wait_reason(child, "waiting for 2 CPUs")
    story = await get(served, "story", run="run-1")
    counts, *listed, more = story["children"]
    assert (counts, more) == ("1 failed, 6 queued, 1 succeeded", "and 2 more")
    assert [row.split()[0] for row in listed] == [f"run-1/c{number}" for number in range(1, 6)]
    assert listed[0].endswith("queued: waiting for 2 CPUs")
    assert (story["why"], story["next"]) == ("waiting for 6 children", "wingbeat why run-1/c7")


async def test_a_run_with_an_open_condition_is_marked_as_paused(served):
    for name in ("asks", "gave-up", "works"):
        root = await served.make.root(name, phase=P.RUNNING)
        await served.make.action(root.run_id, "child", parent="a0", phase=P.RUNNING if name == "works" else P.PAUSED)
    await served.make.go(served.make.run_id("gave-up").action("a0"), P.FAILED)
    assert [run["run"] for run in (await get(served, "runs"))["runs"] if run["paused"]] == ["asks"]


async def test_unreadable_values_are_explained(served, tmp_path):
    storage = served.make.storage
    await storage.put(storage.join("broken"), b"\xff\xff\xff")
    await storage.put(storage.join("large"), bytes(11 * 2**20))
    for name, uri in {
        "was deleted": storage.join("gone"),
        "cannot be decoded": storage.join("broken"),
        "Too large": storage.join("large"),
        "Not shown": str(tmp_path / "outside"),
    }.items():
        await served.make.root(name, input_uri=uri)
        assert name in (await get(served, "values", run=name))["inputs"]["problem"]


async def test_bad_requests_get_clear_errors(served, tmp_path):
    (tmp_path / "outside").write_text("private")
    for resource, status, params, message in [
        ("runs", 400, {"phase": "happy"}, "unknown phase"),
        ("runs", 400, {"limit": 10**30}, "limit"),
        ("runs", 400, {"colour": "red"}, "colour"),
        ("actions", 400, {}, "missing required field `run`"),
        ("actions", 400, {"run": "x", "cursor": "{"}, "invalid cursor"),
        ("actions", 404, {"run": "x"}, "not found"),
        ("log", 404, {"run": "../x"}, "not found"),
        ("file", 400, {"uri": str(tmp_path / "outside")}, "storage"),
        ("files", 400, {"uri": str(tmp_path)}, "storage"),
        ("gadgets", 404, {}, "there are: actions"),
    ]:
        assert message in (await get(served, resource, status, **params))["message"]


async def test_the_openapi_document_describes_the_mounted_routes(served):
    document = (await served.http.get("/wingbeat/v1/openapi.json")).json()
    assert "/wingbeat/users/add" not in document["paths"]
    log = document["paths"]["/wingbeat/v1/{project}/{domain}/log"]["get"]
    assert log["description"] == "Needs the viewer role in the project."
    assert {("project", "path"), ("attempt", "query")} <= {(each["name"], each["in"]) for each in log["parameters"]}
    assert {each["name"] for each in log["parameters"] if each["required"]} == {"project", "domain", "run"}
    await made.success(served.make)
    schemas, (run,) = document["components"]["schemas"], (await get(served, "runs"))["runs"]
    assert run.keys() | {"zone", "failed_actions", "image"} == schemas["Summary"]["properties"].keys()  # Optional


async def test_a_log_that_cannot_seek_has_pages_too(served):
    served.make.logs.write(await served.make.root(), 1, *"abcdA")
    for params, text, more in [
        ({}, "dA", True),
        ({"before": 2}, "ab", False),
        ({"start": 1}, "bc", True),
        ({"search": "a"}, "aA", False),
    ]:
        page = await get(served, "log", run="run-1", limit=2, **params)
        assert ("".join(line["text"] for line in page["lines"]), page["more"]) == (text, more)


@pytest.mark.parametrize("block", [1, 7, 8, 1000])
def test_log_files_are_read_across_blocks_and_pieces(tmp_path, monkeypatch, block):
    monkeypatch.setattr(log_files, "BLOCK", block)
    (tmp_path / "1.log").write_text("1 U one\n2 U \n3 U Ärger in a long line\n")
    (tmp_path / "1.log.4").write_text("torn\n4 S four\n5 U half writ")

    def scan(search="", start=None, before=None):
        return [(at, line.text) for at, line in log_files.scan(str(tmp_path / "1.log"), search, start, before)]

    lines = scan(start=0)
    assert [text for _, text in lines] == ["one", "", "Ärger in a long line", "torn", "four"]
    for index, (position, _) in enumerate(lines):
        assert scan(start=position + 1) == lines[index + 1 :]
        assert scan(before=position) == lines[:index][::-1]
    assert (scan("äR"), scan("4")) == ([lines[2]], [])


async def test_a_search_shows_the_part_of_a_long_line_that_matched(served):
    served.make.logs.write(await served.make.root(), 1, f"{'x' * 5000}Needle{'y' * 10}")
    (line,) = (await get(served, "log", run="run-1", search="needle"))["lines"]
    assert line["text"] == f"…{'x' * 200}Needle{'y' * 10}"


async def test_the_files_within_a_value_have_their_places(served):
    file = {"path": "/data/w.bin", "name": None, "format": ""}
    model = {"weights": file, "tables": [{"uri": "/data/t", "format": None}], "other": {"path": "/etc"}}
    uri = await served.make.inputs("in", model=model, parts=[made.file_literal(f"/data/{n}") for n in range(12)])
    await served.make.root(input_uri=uri)
    model, parts = (await get(served, "values", run="run-1"))["inputs"]["values"]
    assert model["files"] == [
        {"place": "model.weights", "uri": "/data/w.bin", "format": ""},
        {"place": "model.tables[0]", "uri": "/data/t", "format": "parquet"},
    ]
    assert parts["files"][-1] == {"place": "parts[11]", "uri": "/data/11", "format": ""}


async def test_the_server_reports_its_version(served):
    assert (await served.http.get(VERSION_PATH)).json() == {"version": __version__}
