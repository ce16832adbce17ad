"""A value that a run got as a plain input becomes a secret. No list or search shows it to a viewer."""

from tests.support.waiting import until

from .conftest import bearer

IN = "/wingbeat/v1/default/development"
PROGRAM = """
import flyte

env = flyte.TaskEnvironment("late")

@env.task
def login(token: str) -> None:
    for _ in range(600):
        print("using", token)
    print("using Kv none")
    raise ValueError(f"rejected {token}")
"""


def test_no_list_or_search_of_a_viewer_has_it(team, tmp_path):
    (tmp_path / "late.py").write_text(PROGRAM)
    team.flyte("run", "--name", "late", "late.py", "login", "--token", "Kv9.late.Zq7", cwd=tmp_path)
    assert team.finish("late")["phase"] == "FAILED"
    team.flyte("create", "secret", "late", "--value", "Kv9.late.Zq7")
    viewer = team.user({"default": "viewer"})[1]

    def get(path, key=viewer, **query):
        return team.http.get(path, params=query, headers=bearer(key)).raise_for_status()

    until(lambda: "rejected ***" in get("/wingbeat/v1/runs", project="default").text, 60, "the mask")
    for path in ("/wingbeat/v1/runs", "/wingbeat/v1/overview"):
        assert "rejected ***" in get(path).text and "Kv9" not in get(path).text
    for scope in ({}, {"project": "default"}):
        assert get("/wingbeat/v1/runs", search="rejected Kv9", **scope).json() == {
            "runs": [],
            "more": False,
            "token": "",
        }
        assert len(get("/wingbeat/v1/runs", search="ValueError: Rejected", **scope).json()["runs"]) == 1
    assert len(get("/wingbeat/v1/runs", key=team.owner, search="rejected Kv9").json()["runs"]) == 1
    for direction in ({}, {"start": 0}):
        page = get(f"{IN}/log", run="late", attempt=1, search="using Kv", limit=1, **direction).json()
        assert ([line["text"] for line in page["lines"]], page["more"]) == (["using Kv none"], False)
    page = get(f"{IN}/log", run="late", attempt=1, search="using", limit=2, start=0).json()
    assert ([line["text"] for line in page["lines"]], page["more"]) == (["using ***"] * 2, True)
    results = get(f"{IN}/results", task="login").json()
    assert {"key": "input.token", "constant": False} in results["columns"]
