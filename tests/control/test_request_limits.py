"""A request's size limit fits its method, and large JSON is not parsed on the event loop."""

import gzip
import json
import threading

import httpx
import pytest

from wingbeat.auth import Principal, Role
from wingbeat.control.rpc import codec
from wingbeat.control.rpc.limits import LARGE, SMALL, request_limit

RUNS = "/flyteidl2.workflow.RunService/"


async def post(plane, method, body, **headers):
    async with httpx.AsyncClient() as http:
        headers = {"content-type": "application/json", **{k.replace("_", "-"): v for k, v in headers.items()}}
        return (await http.post(plane.url + RUNS + method, content=body, headers=headers)).json()


@pytest.mark.parametrize("compressed", [False, True])
async def test_a_list_request_has_a_small_limit(plane, compressed):
    body = json.dumps({"org": "local", "request": {"filters": [{}] * 70_000}}).encode()
    headers = {"content_encoding": "gzip"} if compressed else {}
    answer = await post(plane, "ListRuns", gzip.compress(body) if compressed else body, **headers)
    assert answer["code"] == "resource_exhausted" and "262144 bytes" in answer["message"]


async def test_large_json_is_parsed_in_a_thread_and_its_errors_are_kept(plane, monkeypatch):
    threads, parse = [], codec.Parse
    monkeypatch.setattr(codec, "Parse", lambda *a, **k: threads.append(threading.current_thread()) or parse(*a, **k))
    padding = " " * 2**21
    assert "must specify a run" in (await post(plane, "CreateRun", "{}" + padding))["message"]
    assert "not a CreateRunRequest in JSON" in (await post(plane, "CreateRun", "{" + padding))["message"]
    assert len(threads) == 2 and threading.current_thread() not in threads


def test_only_runners_may_send_large_requests():
    limits = [request_limit(RUNS + "CreateRun", b"application/proto", Principal("x", {"p": role})) for role in Role]
    assert limits == [SMALL, LARGE, LARGE]
