"""An app that acts as its caller, and the debugger, behind Kourier. Run them with `.ci/run cluster`."""

import io
import re
import tarfile

import httpx
import pytest
from kubernetes_node import HOST
from playwright.sync_api import sync_playwright
from serving_environment import code_server
from tests.pages.browser import find
from tests.serving import hub
from tests.support.waiting import until

from .shell import blocks

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1500)]
LAUNCHER = b'#!/bin/sh\nexec "${0%/*}/node" "${0%/*}/../share/code-server/out/node/entry.js" "$@"\n'


@pytest.fixture(scope="module")
def keys(cluster, user):
    user.install()
    for block in blocks("apps.md", None):
        cluster.shell(block)
    for role in ("runner", "viewer"):
        cluster.shell(f"wingbeat users add {role} --role default={role} --folder wingbeat-{role}")
    folder = cluster.shell.folder
    return {role: (folder / f"wingbeat-{role}/key").read_text().strip() for role in ("admin", "runner", "viewer")}


@pytest.fixture
def release(cluster, tmp_path):
    """The URL of a mirror of code-server's release archive, from which the SDK installs it."""
    with tarfile.open(tmp_path / "editor.tar.gz", "w:gz", compresslevel=0) as archive:
        for part in ("bin/node", "lib", "share/code-server"):
            archive.add(code_server().parents[1] / part, f"editor/{part}")
        entry = tarfile.TarInfo("editor/bin/code-server")
        entry.size, entry.mode = len(LAUNCHER), 0o755
        archive.addfile(entry, io.BytesIO(LAUNCHER))
    with hub.serving(tmp_path, HOST) as server:
        yield f"{server.url}/editor.tar.gz"


def test_the_webhook_app_starts_a_run_as_its_caller(cluster, user, keys):
    cluster.shell("flyte deploy programs/hook.py env && flyte serve --root-dir programs programs/hook.py app")

    def start(role):
        url = "https://hook-default-development.apps.example.com/run-task/development/default/jobs.double"
        headers = {"authorization": f"Bearer {keys[role]}"}
        return httpx.post(url, json={"n": 2}, headers=headers, verify=user.trust, trust_env=False, timeout=200)

    assert (response := start("runner")).status_code == 200, response.text
    assert user.result(run := response.json()["name"]) == [4]
    assert "created by runner" in cluster.shell(f"wingbeat why {run}")
    assert "needs the runner role" in start("viewer").text


def open_editor(cluster, keys, release, run):
    options = f"--debug --name {run} --env _F_CS_RP={release}"
    printed = cluster.shell(f"COLUMNS=200 flyte --output-format table-simple run {options} programs/hook.py double")
    link = re.search(r"(?<=DebuggerURL:)https\S+/debugger", "".join(printed.split()))
    assert link, printed + cluster.shell(f"flyte get logs {run}")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find(), args=["--disable-gpu"])
        page = browser.new_context(ignore_https_errors=True).new_page()
        page.set_default_timeout(240_000)
        page.goto(link[0])
        page.get_by_label("Key").fill(keys["admin"])
        page.get_by_role("button").click()
        page.get_by_role("treeitem", name=".vscode").wait_for()
        return page.url


def test_the_editor_of_a_pod_opens_after_a_login(cluster, user, keys, release):
    editor = open_editor(cluster, keys, release, "inspected")
    assert user.app(editor).status_code == 401
    assert user.app(editor, authorization=f"Bearer {keys['runner']}").status_code == 403
    (pod,) = user.pods("inspected")
    assert pod["metadata"]["namespace"] == "wingbeat-project-default"
    direct = user.app(f"http://{pod['status']['podIP']}:6060/")  # A NetworkPolicy admits only the pod's own node.
    assert "Connection refused" in direct.text or "login" in direct.headers["location"]
    cluster.shell("flyte abort run inspected")
    until(lambda: user.app(editor).status_code == 404, 180, "its host name leads nowhere", 2)


def test_the_editor_opens_with_one_namespace(cluster, user, keys, release):
    user.upgrade("--set projects.enabled=false")
    user.reconnect()
    assert user.app(open_editor(cluster, keys, release, "moved")).status_code == 401
    assert cluster.shell("kubectl get pods -n wingbeat -l run=moved -o name")
