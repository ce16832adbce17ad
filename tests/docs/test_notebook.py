"""The guide's notebook, in a real Jupyter kernel whose environment has only the SDK and `wingbeat-client`."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import sync_playwright
from tests.console.conftest import FLAGS
from tests.docs.test_walkthroughs import ROOT, Reader
from tests.pages.browser import find
from tests.support.commands import run_command

EXECUTE = """
import json, sys, nbclient, nbconvert, nbformat
from nbformat.v4 import new_code_cell, new_notebook
notebook = new_notebook(cells=[new_code_cell(source.strip()) for source in json.loads(sys.argv[1])])
nbclient.execute(notebook, timeout=200, kernel_name="python3", coalesce_streams=True)
nbformat.write(notebook, "done.ipynb")
notebook.cells = notebook.cells[1:2]
open("done.html", "w").write(nbconvert.HTMLExporter().from_notebook_node(notebook)[0])
"""
HALVE = "@env.task\ndef halve(people: int) -> float:\n    return 1 {} people\n"
EDITED_AFTER_SUBMISSION = [HALVE.format("/") + "old = flyte.run(halve, 0)", HALVE.format("*") + "old.wait()"]


def take_picture(html: Path, path: Path) -> None:
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=find(), args=FLAGS).new_page(java_script_enabled=False)
        page.route("**/*", lambda route: route.abort())
        page.set_viewport_size({"width": 960, "height": 300})
        page.set_content(html.read_text())
        page.locator("main").screenshot(path=path)


@pytest.mark.client
@pytest.mark.slow
@pytest.mark.browser
@pytest.mark.timeout(600)
def test_the_guides_notebook_shows_a_failure_and_recovers_it(tmp_path, unused_tcp_port_factory):
    guide = (ROOT / "docs/tasks/scripts.md").read_text().partition("## A notebook")[2]
    cells = re.findall(r"^```python\n(.*?)^```", guide, re.M | re.S)
    cells += EDITED_AFTER_SUBMISSION
    uv, python = [sys.executable, "-m", "uv"], tmp_path / "kernel/bin/python"
    packages = ["ipykernel", "nbclient", "nbconvert", str(ROOT / "packages/wingbeat-client")]
    subprocess.run([*uv, "venv", "--python", sys.executable, tmp_path / "kernel"], check=True)
    install = ["pip", "install", "-q", "--python", python, "--refresh-package", "wingbeat-client"]
    subprocess.run([*uv, *install, "-c", ROOT / "requirements.lock", *packages], check=True)
    reader = Reader(tmp_path, unused_tcp_port_factory(), unused_tcp_port_factory())
    try:
        for command in ("wingbeat up --detach", "cd examples", "wingbeat init"):
            reader.run(command)
        subprocess.run([python, "-c", EXECUTE, json.dumps(cells)], env=reader.env, cwd=reader.cwd, check=True)
    finally:
        run_command(["wingbeat", "stop"], env=reader.env, cwd=reader.home)
    done = json.loads((reader.cwd / "done.ipynb").read_text())
    _, failure, recovery, _, edited = (cell["outputs"] for cell in done["cells"])

    def text(outputs):
        return re.sub(r"\x1b\[\d+m", "", "".join(line for each in outputs for line in each.get("text", [])))

    assert "load | loading" in text(failure) and "Failed first: share" in text(failure)
    assert "return sum(amounts) / people" in text(failure) and "ZeroDivisionError" in text(failure)
    assert "Reuse load" in text(recovery) and "loading" not in text(recovery)
    assert recovery[-1]["data"]["text/plain"] == ["10.0"]
    assert "return 1 / people" in text(edited) and "1 * people" not in text(edited)
    take_picture(reader.cwd / "done.html", Path(os.environ.get("TUTORIAL_PICTURES", tmp_path)) / "notebook.png")
