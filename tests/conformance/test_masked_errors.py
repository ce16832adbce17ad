"""An attempt's secrets do not appear in its stored errors."""

import pytest
from tests.support.waiting import find, until

VALUE = "hunter-7Qx-of-the-marsh"


@pytest.fixture(scope="module")
def secret(server):
    server.flyte("create", "secret", "leaked", "--value", VALUE)


@pytest.mark.parametrize(
    "task", ["traced", "reused", pytest.param("from_file", marks=pytest.mark.needs("user namespaces"))]
)
def test_a_secret_in_an_exception_is_masked(server, secret, task):
    seen = server.go("leaky", task)
    for action in seen["actions"].values():
        assert action["error"]["message"].startswith("bad ***")
    files = [path for path in find(server.data, "error.pb") if seen["run"] in path.parts]
    assert len(files) == len(seen["actions"])
    assert not [path for path in files if VALUE.encode() in path.read_bytes()]
    stored = [*server.data.glob("*.db*"), *server.data.glob("*.sqlite*"), *(server.data / "logs").rglob("*")]
    assert not [path for path in stored if path.is_file() and VALUE.encode() in path.read_bytes()]


def test_what_an_aborted_task_raises_is_masked(server, secret):
    run = server.start("leaky", "passes_on")
    (child,) = server.until(run, lambda actions: [each["id"] for each in actions if each["id"] != "a0"])
    logs = f"logs/**/{run}/{child}/*.log"
    until(lambda: any("waiting" in path.read_text() for path in server.data.glob(logs)), 100, server.log_tail)
    server.flyte("abort", "run", run)

    def stored():
        return [path.read_bytes() for path in find(server.data, "error.pb") if {run, child} <= {*path.parts}]

    until(lambda: any(b"cannot close ***" in each for each in stored()), 100, stored)
