"""The folders below deploy/ are what a cluster takes."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from deploy_folder import DEPLOY, FOLDERS
from kubernetes_server import built

from wingbeat.kubernetes import ApiError, Client

pytestmark = pytest.mark.kubernetes


@pytest.mark.parametrize("name", FOLDERS)
async def test_a_cluster_takes_the_folder_as_it_is(client: Client, kubeconfig: Path, name: str) -> None:
    programs = built(("kube-apiserver", "kubectl"))
    if programs is None:
        pytest.skip("no kubectl is here: python scripts/kubernetes_server.py build")
    try:
        await client.request("POST", "/api/v1/namespaces", body={"metadata": {"name": "flyte"}})
    except ApiError as error:
        assert error.reason == "AlreadyExists"
    command = [programs / "kubectl", "apply", "--kubeconfig", kubeconfig, "-k", DEPLOY / name]
    done = subprocess.run([*command, "--dry-run=server", "--validate=strict"], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "deployment.apps/wingbeat" in done.stdout and "mutatingwebhookconfiguration" in done.stdout
