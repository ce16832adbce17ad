"""`wingbeat serve --kueue` with the unmodified `flyte` command."""

import asyncio
from pathlib import Path

import pytest
from tests.kubernetes import test_serve

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.parametrize("actions", ["database"])]
flyte_command, auth, connector_port = test_serve.flyte_command, test_serve.auth, test_serve.connector_port


@pytest.fixture(autouse=True)
def setting(monkeypatch, quota):
    quota(cpus=1)
    monkeypatch.setenv("WINGBEAT_KUEUE", "batch=research,urgent=research:high")


@pytest.mark.parametrize("task", ["train", "train_warm"])
async def test_a_preempted_task_without_retries_resumes_from_its_checkpoint(flyte_command, tmp_path, task):
    async def flyte(*arguments):
        return await asyncio.to_thread(flyte_command, *arguments, folder=Path(__file__).with_name("programs"))

    await flyte("run", "--name", "low", "training.py", task)
    async with asyncio.timeout(400):
        while not any(x.is_file() and x.read_bytes() == b"resumed" for x in tmp_path.glob("storage/**/*")):
            await asyncio.sleep(1)
        await flyte("run", "--name", "high", "training.py", "report")
        while "not yet available" in (printed := await flyte("get", "io", "low")):
            await asyncio.sleep(5)
    assert "resumed in attempt 0" in printed
    assert "reported" in await flyte("get", "io", "high")
