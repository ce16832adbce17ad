"""No secret of a run is in what `run`, `watch` and `why` print. With the real SDK and server."""

import json

import pytest

pytestmark = pytest.mark.client
TOKEN, PIN = 'Zq7x "pä/ss" Kw9v', "86753091"


def leaks(text: str) -> list[str]:
    """Any form of a secret, even a shortened one, has one of these pieces."""
    return [line[-300:] for line in text.splitlines() if any(piece in line for piece in ("Zq7", "Kw9v", PIN[:6]))]


@pytest.fixture(scope="module")
def server(either_server):
    for name, value in (("token", TOKEN), ("pin", PIN)):
        either_server.flyte("create", "secret", name, "--value", value)
    return either_server


def test_a_failure_shows_no_secret_of_the_task_or_its_ancestors(server, tmp_path):
    arguments = ["--env", f"COPY={TOKEN}", "--env", "A=b", "leaky.py", "main", "--typed", TOKEN, "--city", "Rome"]
    done = server.run("wingbeat", "run", "--json", "--name", "leak", *arguments, check=False)
    assert done.code == 1 and not leaks(done.text)
    (failure,) = json.loads(done.out)["failures"]
    inputs = failure["inputs"]
    assert inputs.pop("file").endswith("/***.txt")
    assert inputs == {
        "url": "https://example.test/?token=***",
        "login": {"user": "ada", "password": "***"},
        "headers": {"***": ["***"]},
        "long": "x" * 3995 + "***",
        "pin": "***",
    }
    assert "*** cannot reach https://example.test/?token=***" in failure["traceback"]
    assert done.err.count("| fetching https://example.test/?token=*** '***' ***\n") == 2
    assert done.err.count("| *** was typed\n") == done.err.count("like the start of a secret: Zq") == 2
    rest = "leaky.py main --typed '***' --city Rome"
    assert json.loads(done.out)["continue"] == f"wingbeat run --recover leak --env 'COPY=***' --env A=b {rest}"

    child = f"leak/{failure['action']}"
    for command in ("watch leak", "watch leak --json", "why leak", f"why {child}", f"why {child} -o json"):
        printed = server.run("wingbeat", *command.split(), check=False).text
        assert "token=***" in printed and not leaks(printed), command
    elsewhere = server.run("wingbeat", "why", "leak", HOME=str(tmp_path)).out
    assert f"continue with (replace *** by the secret):\n  wingbeat run --recover leak {rest}\n" in elsewhere


def test_a_returned_secret_is_masked_in_text_and_exact_in_the_result(server):
    server.run("wingbeat", "run", "leaky.py", "returns", "--key", "a")
    done = server.run("wingbeat", "run", "--json", "--name", "returned", "leaky.py", "returns", "--key", "b")
    assert json.loads(done.out)["outputs"] == {"o0": f"pins {{'{PIN}': 'b'}}"}
    assert not leaks(done.err) and "show | got {'***': 'b'}" in done.err
    assert """o0 = "pins {'***': 'b'}\"""" in done.err
    (cached,) = [each["id"] for each in server.actions("returned") if each["task"] == "plain.show"]
    assert "Cache miss: Changed: input pins.***." in server.run("wingbeat", "why", f"returned/{cached}").out
