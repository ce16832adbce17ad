"""`flyte prefetch hf-model`, `flyte run python-script` and the TUI."""

import os
import pty
import re
import select
import subprocess

import httpx
import pytest
from tests.support.result import run_name
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
APP = """
import flyte, flyte.app
from flyteplugins.llamacpp import LlamaCppAppEnvironment

weights = flyte.app.ArtifactValue(name="heron", type="directory")
app = LlamaCppAppEnvironment(name="heron", image=flyte.Image.from_debian_base(), model_id="m", model_path=weights)
"""


def test_a_prefetched_model_is_downloaded_once_and_served(laptop, web, tmp_path):
    (repository := web.folder / "heron").mkdir()
    (repository / "README.md").write_text("# Heron")
    (repository / "config.json").write_text('{"model_type": "llama"}')
    laptop.run(laptop.bin / "python", "make_model.py", repository / "heron.gguf", "heron")
    command = ("prefetch", "hf-model", "birds/heron", "--hf-token-key", "", "--mem", "1Gi", "--wait")
    for _ in range(2):
        assert "failed" not in laptop.flyte(*command, cwd=tmp_path).flat.lower()
    assert web.downloads.count("heron.gguf") == 1
    laptop.flyte(*command, "--force", "1", cwd=tmp_path)
    assert web.downloads.count("heron.gguf") == 2
    (tmp_path / "heron.py").write_text(APP)
    laptop.flyte("serve", "heron.py", "app", cwd=tmp_path)
    response = httpx.post(f"{laptop.app('heron')}/completion", json={"prompt": "?", "n_predict": 2}, timeout=120)
    assert response.json()["content"].split() == ["heron"] * 2
    laptop.flyte("delete", "app", "heron")


def test_a_plain_script_runs(laptop, tmp_path):
    (tmp_path / "count.py").write_text("print('counted', sum(range(10)))")
    run = run_name(laptop.flyte("run", "python-script", "count.py", "--memory", "1Gi", cwd=tmp_path))
    assert laptop.finish(run)["phase"] == "SUCCEEDED"
    assert "counted 45" in laptop.logs(run)


def test_the_tui_leads_from_a_project_to_the_actions_of_a_run(laptop):
    """Of a live run: in SDK 2.12.1, the worker that loads logs cancels the one that loads a finished run's actions."""
    laptop.start("jobs", "linger", options=("--name", "on-screen"))
    terminal, theirs = pty.openpty()
    screen = bytearray()

    def shows(text):
        while select.select([terminal], [], [], 0.3)[0]:
            screen.extend(os.read(terminal, 1 << 16))
        return text in plain()

    def plain():
        return re.sub(r"(\x1b\[[0-9;?]*\w|[\s│─])+", " ", screen.decode(errors="replace"))

    command = laptop.command("start", "tui", "--config", laptop.data / "flyte.yaml")
    env = laptop.env | {"TERM": "xterm", "LINES": "50"}
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=env) as tui:
        try:
            for text in (" default ", "on-screen", "double"):
                until(lambda text=text: shows(text), 60, plain)
                os.write(terminal, b"\r")
        finally:
            tui.kill()
            laptop.flyte("abort", "run", "on-screen")
            os.close(terminal)
            os.close(theirs)
