"""Sandboxes on a server with a bucket use their project's data, and get nothing of the server's identity."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from tests.auth.conftest import Team
from tests.storage.buckets import Wingbeat, amazon
from tests.storage.s3_server import BUCKET, S3
from tests.support.waiting import until

pytestmark = [pytest.mark.s3, pytest.mark.slow, pytest.mark.needs("sandboxes"), pytest.mark.timeout(900)]

PREFIX = "team"
UNRELATED = "UNRELATED-TOKEN"
WITH_IMAGE = """
import pathlib, flyte
image = flyte.Image.from_debian_base().with_source_file(pathlib.Path("word.txt").absolute(), "/opt/words/word.txt")
env = flyte.TaskEnvironment("built", image=image)

@env.task
def main() -> str:
    return pathlib.Path("/opt/words/word.txt").read_text()
"""
WITH_PANDAS = """
import sys
PRELOADED = "pandas.core" in sys.modules
import flyte, pandas as pd, pyarrow.parquet as pq
env = flyte.TaskEnvironment("frames")

@env.task
async def double(frame: pd.DataFrame) -> tuple[pd.DataFrame, bool]:
    uri = flyte.ctx().raw_data_path.get_random_remote_path("frame.parquet")
    (frame * 2).to_parquet(uri)
    assert pq.read_table(uri).to_pandas().equals(pd.read_parquet(uri))
    return pd.read_parquet(uri), PRELOADED

@env.task
async def main() -> str:
    frame = pd.DataFrame({"a": [1, 2]})
    for _ in range(3):
        frame, preloaded = await double(frame)
    return f"sum={frame.a.sum()},preloaded={preloaded}"
"""


class BucketTeam(Team):
    programs = Wingbeat.programs

    def task(self, project: str, *arguments: str) -> dict:
        variables = {"CONFIG": str(self.data / "flyte.yaml"), "PROJECT": project}
        done = self.run(sys.executable, "confined.py", *arguments, timeout=600, **variables)
        return json.loads(done.out.splitlines()[-1])


@pytest.fixture(scope="module")
def team(s3: S3, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BucketTeam]:
    options = ("--isolation=sandbox", "--containers=sandbox", f"--storage=s3://{BUCKET}/{PREFIX}")
    server = BucketTeam(tmp_path_factory.mktemp("team"), *options)
    server.up(
        **s3.variables, AWS_BEARER_TOKEN_BEDROCK=UNRELATED, AWS_METADATA_ENDPOINT="http://127.0.0.1:9", UV_OFFLINE="1"
    )
    try:
        server.flyte("create", "project", "--id", "hr", "--name", "hr")
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="module")
def of_hr(team: BucketTeam) -> list[str]:
    return team.task("hr", "produce")["outputs"]


def test_a_task_reaches_nothing_of_another_project_or_of_the_server(team: BucketTeam, s3: S3, of_hr: list[str]) -> None:
    result = team.task("default", "explore", of_hr[0][::-1])
    seen = result["outputs"][0]
    text = seen.pop("variables")
    assert s3.secret_key not in text and UNRELATED not in text
    assert seen.pop("own") == "ownown"
    assert {
        name: error for name, error in seen.items() if "projects are" not in error and "another project" not in error
    } == {}
    assert s3.store().get(of_hr[0].removeprefix(f"s3://{BUCKET}/")).bytes() == b"salaries"
    assert "my key is ***" in team.logs(result["run"])


def test_tasks_are_forked_and_their_preloaded_libraries_use_the_proxy(team: BucketTeam, tmp_path: Path) -> None:
    (tmp_path / "frames.py").write_text(WITH_PANDAS)
    run = team.start("frames", "main", cwd=tmp_path)
    details = team.finish(run, 600)
    assert details.get("outputs") == ["sum=24,preloaded=True"], details
    assert "fresh interpreter" not in team.logs(run)


def test_an_input_of_another_project_reaches_a_task_a_worker_and_a_container(
    team: BucketTeam, of_hr: list[str]
) -> None:
    task, worker, container = team.task("default", "consume", of_hr[1])["outputs"][0]
    assert (task, worker) == ("shared", "shared")
    assert container.startswith("SHARED") and "AWS_" not in container and "BUCKET" not in container


def test_an_app_reads_a_parameter_of_another_project(team: BucketTeam, of_hr: list[str]) -> None:
    programs = Path(__file__).parents[1] / "isolation" / "programs"
    team.flyte("deploy", "project_deployments.py", "app", cwd=programs, STORED=of_hr[1])
    url = f"http://127.0.0.1:{team.port + 1}/_app/default/development/reader/{of_hr[1].rpartition('/')[2]}"
    assert httpx.get(url, timeout=300, trust_env=False).text == "shared"


def test_a_task_reads_other_data_with_keys_from_secrets(team: BucketTeam, s3: S3) -> None:
    team.flyte("create", "secret", "id", "--value", s3.access_key)
    team.flyte("create", "secret", "key", "--value", s3.secret_key)
    (s3.root / "other").mkdir()
    s3.store("other").put("data", b"theirs")
    s3.store().put("beside/data", b"theirs")
    for uri in ("s3://other/data", f"s3://{BUCKET}/beside/data"):
        assert team.task("default", "with_standard_keys", uri)["outputs"] == [["theirs", "theirs", "own", "6"]]
        assert team.task("default", "with_named_keys", uri)["outputs"] == [["theirs", "theirs", "own"]]


def test_the_image_builder_reads_its_context_and_reports_its_result(team: BucketTeam, tmp_path: Path) -> None:
    """The server is offline, so the build gets as far as its first package."""
    (tmp_path / "word.txt").write_text("swift")
    (tmp_path / "with_image.py").write_text(WITH_IMAGE)
    refused = team.flyte("run", "with_image.py", "main", cwd=tmp_path, timeout=800, check=False)
    assert "the image could not be built" in refused.flat and "from uv" in refused.flat, refused.text


def test_a_stream_survives_a_restart_of_the_server(s3: S3, tmp_path: Path) -> None:
    (signals := tmp_path / "signals").mkdir()
    server = Wingbeat(tmp_path, amazon(s3), "restarted")
    options = ("--isolation=sandbox", f"--share={signals}:rw")
    server.up(*options)
    try:
        run = server.submit("confined.py", "write_across_restart", "--signals", str(signals))
        until(lambda: list(server.data.glob("transfer/incoming/parts/*/2-*")), 300, server.log_tail)
        server.stop("--keep-tasks", check=True)
        (signals / "stopped").touch()
        until((signals / "writing").exists, 300, "the task did not go on")
        server.up(*options)
        details = server.finish(run, 300)
        assert details["outputs"] == ["True"], details
    finally:
        server.stop()


def test_shared_keys_reach_a_task_masked_and_without_other_variables(s3: S3, tmp_path: Path) -> None:
    server = Wingbeat(tmp_path, amazon(s3), "shared")
    server.up("--isolation=sandbox", "--share-bucket-keys", AWS_BEARER_TOKEN_BEDROCK=UNRELATED)
    try:
        run = server.submit("confined.py", "variables")
        (seen,) = server.finish(run, 300)["outputs"]
        assert seen["FLYTE_AWS_ACCESS_KEY_ID"] == s3.access_key and UNRELATED not in seen.values()
        assert "my key is ***" in server.logs(run)
    finally:
        server.stop()
