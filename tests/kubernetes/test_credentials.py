"""Who this is to the API server: as a pod's account, and as kubeconfigs have it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import yaml

from wingbeat.kubernetes import (
    ApiError,
    Client,
    Credentials,
    CredentialsError,
    Unreachable,
    credentials,
    load_credentials,
)

if TYPE_CHECKING:
    from kubernetes_server import ApiServer

pytestmark = pytest.mark.kubernetes

WHO = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


async def who(client: Client) -> str:
    answer = json.loads(await client.request("POST", WHO, body={}))
    return str(answer["status"]["userInfo"]["username"])


async def token(client: Client, namespace: str, account: str) -> str:
    accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
    await client.request("POST", accounts, body={"metadata": {"name": account}})
    made = json.loads(await client.request("POST", f"{accounts}/{account}/token", body={"spec": {}}))
    return str(made["status"]["token"])


async def test_a_pod_is_its_account_and_goes_on_when_its_token_is_replaced(
    client: Client, namespace: str, api_server: ApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ca.crt").write_bytes((api_server.folder / "certificates" / "apiserver.crt").read_bytes())
    (tmp_path / "namespace").write_text(namespace)
    (tmp_path / "token").write_text("no longer good")
    host, _, port = api_server.url.removeprefix("https://").partition(":")
    monkeypatch.setattr(credentials, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", host)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", port)
    own = load_credentials()
    assert own.namespace == namespace
    assert await own.headers() == {"Authorization": "Bearer no longer good"}
    (tmp_path / "token").write_text(await token(client, namespace, "one"))
    async with Client(own) as pod:
        assert await who(pod) == f"system:serviceaccount:{namespace}:one"


@pytest.fixture
def helper(api_server: ApiServer, tmp_path: Path) -> Credentials:
    """Of a kubeconfig that names a program, which prints the file `answer`."""
    config: Any = yaml.safe_load(api_server.kubeconfig.read_text())
    config["users"][0]["user"] = {"exec": {"command": "cat", "args": [str(tmp_path / "answer")]}}
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(config))
    return load_credentials(tmp_path / "kubeconfig")


async def test_a_program_that_gives_credentials_may_fail_for_a_while(
    helper: Credentials, client: Client, namespace: str, tmp_path: Path
) -> None:
    answer = {"status": {"token": await token(client, namespace, "one"), "expirationTimestamp": "2020-01-01T00:00:00Z"}}
    (tmp_path / "answer").write_text(json.dumps(answer))
    async with Client(helper) as outside:
        assert await who(outside) == f"system:serviceaccount:{namespace}:one"
        (tmp_path / "answer").rename(tmp_path / "away")
        helper.refused()
        with pytest.raises(Unreachable, match=r"'cat' returned no credentials \(exit code 1\): .*No such file"):
            await who(outside)
        (tmp_path / "away").rename(tmp_path / "answer")
        assert await who(outside) == f"system:serviceaccount:{namespace}:one"


async def test_a_program_that_never_gave_credentials_is_a_mistake_of_the_configuration(helper: Credentials) -> None:
    async with Client(helper) as outside:
        with pytest.raises(CredentialsError, match="'cat' returned no credentials"):
            await who(outside)


async def test_who_is_nobody_to_the_server_is_told_so(api_server: ApiServer, tmp_path: Path) -> None:
    config = yaml.safe_load(api_server.kubeconfig.read_text())
    config["users"][0]["user"] = {"token": "wrong"}
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(config))
    async with Client(load_credentials(tmp_path / "kubeconfig")) as nobody:
        with pytest.raises(ApiError, match="Unauthorized"):
            await who(nobody)


async def test_several_kubeconfigs_are_one(
    api_server: ApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As kubectl reads them: the first one counts, and files are relative to the one that names them."""
    config = yaml.safe_load(api_server.kubeconfig.read_text())
    (user,) = config["users"]
    (tmp_path / "users").mkdir()
    (tmp_path / "users" / "token").write_text(user["user"]["token"])
    others = {"current-context": "none", "users": [{"name": user["name"], "user": {"tokenFile": "token"}}]}
    (tmp_path / "users" / "config").write_text(yaml.safe_dump(others))
    (tmp_path / "config").write_text(yaml.safe_dump({**config, "users": None}))
    files = (tmp_path / "config", tmp_path / "missing", tmp_path / "users" / "config")
    monkeypatch.setenv("KUBECONFIG", ":".join(map(str, files)))
    async with Client(load_credentials()) as both:
        assert await who(both) == "admin"
