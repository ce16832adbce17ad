"""The object stores of tests, one for each scheme, and a Wingbeat server on one of them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.storage.azurite_server import ACCOUNT, Azurite
from tests.storage.s3_server import BUCKET, S3, find_client
from tests.support.result import run_name
from tests.support.server import Server


@dataclass
class Bucket:
    uri: str
    variables: dict[str, str]
    """What a user sets."""
    keys: Callable[[str], list[str]]
    """The keys of all objects below a prefix, read without Wingbeat."""
    copies: bool = True
    """Whether the server can copy an object, which a cache hit needs."""

    def set_variables(self, monkeypatch: pytest.MonkeyPatch) -> None:
        for name in [name for name in os.environ if "AWS_" in name or name.startswith(("AZUR", "GOOGLE_", "GCE_"))]:
            monkeypatch.delenv(name)
        for name, value in self.variables.items():
            monkeypatch.setenv(name, value)


def amazon(server: S3) -> Bucket:
    return Bucket(f"s3://{BUCKET}", server.variables, server.keys)


def azure(server: Azurite, scheme: str) -> Bucket:
    """`abfs` takes the account from a variable, `abfss` from the URI."""
    if scheme == "abfs":
        return Bucket(f"abfs://{BUCKET}", server.variables, server.keys)
    variables = {name: value for name, value in server.variables.items() if name != "AZURE_STORAGE_ACCOUNT_NAME"}
    return Bucket(f"abfss://{BUCKET}@{ACCOUNT}.dfs.core.windows.net", variables, server.keys)


def google(server: S3) -> Bucket:
    """Makes `server` public, and sends it the requests of the Google Cloud Storage client.

    That client uses Google's XML API, which is S3's apart from authentication and the header for copies.
    fake-gcs-server 1.56.1 cannot take MinIO's place: it answers that API's uploads with 400 "invalid uploadType".
    """
    url, home = server.variables["FLYTE_AWS_ENDPOINT"], server.root.parent
    alias = url.replace("//", f"//{server.access_key}:{server.secret_key}@")
    command = [find_client(), "anonymous", "set", "public", f"tests/{BUCKET}"]
    env = {"PATH": os.environ["PATH"], "HOME": str(home), "MC_HOST_tests": alias}
    subprocess.run(command, env=env, check=True, capture_output=True)
    key = {"disable_oauth": True, "client_email": "", "private_key": "", "private_key_id": ""}
    (home / "key.json").write_text(json.dumps(key))
    variables = {"GOOGLE_SERVICE_ACCOUNT": str(home / "key.json"), "GOOGLE_BASE_URL": url, "GOOGLE_ALLOW_HTTP": "true"}
    variables |= dict.fromkeys(("GCE_METADATA_HOST", "GCE_METADATA_IP"), "127.0.0.1:9")
    return Bucket(f"gs://{BUCKET}", variables, server.keys, copies=False)


class Wingbeat(Server):
    """A server and the `flyte` CLI, both with the bucket's variables."""

    programs = Path(__file__).with_name("programs")

    def __init__(self, root: Path, bucket: Bucket, prefix: str) -> None:
        self.prefix, self.storage = prefix, f"{bucket.uri}/{prefix}"
        super().__init__(root / "data", root / "home", "--storage", self.storage)
        self.env |= bucket.variables

    def submit(self, *args: str) -> str:
        return run_name(self.flyte("run", *args))

    def read(self, run: str) -> dict:
        """What a client that starts now, with the same variables, reads of a run once it has ended."""
        text = self.run(sys.executable, "open_outputs.py", str(self.data / "flyte.yaml"), run).text
        return json.loads(text.splitlines()[-1])
