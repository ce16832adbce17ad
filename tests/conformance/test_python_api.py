"""`flyte.run`, `wait` and `outputs` from Python, with the written configuration."""

import http.server
import json
import pathlib
import sys

HERE = pathlib.Path(__file__).parent
HIT = 2


def test_runs_started_from_python_are_waited_for_and_give_their_outputs(server, tmp_path):
    command = (sys.executable, str(HERE / "api_client.py"), str(server.data / "flyte.yaml"), str(tmp_path))
    result = server.run(*command, PYTHONPATH=str(HERE / "programs"))
    seen = json.loads(result.out.splitlines()[-1])
    assert seen["outputs"] == [14]
    assert "succeeded" in seen["phase"].lower()
    assert "/runs/" in seen["url"]
    assert seen["name"] == "from-python"
    assert seen["record"][:3] == [5.0, 6.0, "square"] and "RED" in seen["record"][3].upper()
    (first, second, third) = seen["cached"]
    assert [x[0] for x in seen["cached"]] == [[10]] * 3
    assert second[1] == HIT and first[1] != HIT and third[1] != HIT
    assert len(list(tmp_path.glob("root.*"))) == 2, "the third run overwrote the cache, the second used it"


def test_a_run_that_was_started_with_notifications_tells_of_its_end(server):
    told = []

    class Hook(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            told.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
            self.send_response(200)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Hook) as hook:
        hook.timeout = 60
        url = f"http://127.0.0.1:{hook.server_address[1]}/"
        command = (sys.executable, str(HERE / "programs" / "noticed.py"), str(server.data / "flyte.yaml"), url)
        run = server.run(*command).out.split()[-1]
        hook.handle_request()
    assert told == [{"text": f"{run} failed: no nest"}]


def test_a_task_has_one_cache_entry_whatever_the_order_of_its_inputs(server):
    command = (sys.executable, str(HERE / "programs" / "input_order.py"), str(server.data / "flyte.yaml"))
    results = server.run(*command).out.splitlines()[-1].split()
    assert [results.index(result) for result in results] == [0, 0, 2, 2, 2, 2, 6]


def test_inputs_that_differ_only_in_their_nesting_have_their_own_cache_entries(server):
    (results,) = server.go("shapes", "main")["outputs"]
    assert [each[:6] for each in results] == ["[1, 2]", "[2, 1]", "[1, 2]"]
    assert results[0] == results[2]
    assert server.go("shapes", "rows", "--table", "[[1, 2], [3]]")["outputs"] == [results[1]]
