"""Azurite, Microsoft's emulator of Azure Blob Storage, from npm."""

from __future__ import annotations

import base64
import hmac
import os
import secrets
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urlencode

import httpx
from kubernetes_server import end_with_parent
from obstore.store import AzureStore
from tests.storage.s3_server import BUCKET
from tests.support.waiting import until
from tool_cache import CannotBuild, alone_in, cached, last_line

from wingbeat.apps.local.ports import free_port

PACKAGE = Path(__file__).with_name("azurite")
"""Pins 3.35.0, the last release for the Node.js of Debian 12."""
ACCOUNT = "wingbeat"


def find_server() -> Path:
    """The path of the program, installed on first use. Raises CannotBuild."""
    folder = cached("azurite", (PACKAGE / "package-lock.json").read_text())
    with alone_in(folder):
        if not (folder / "complete").exists():
            if shutil.which("npm") is None:
                raise CannotBuild("Azurite comes from npm: install nodejs and npm")
            shutil.copytree(PACKAGE, folder, dirs_exist_ok=True)
            command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
            result = subprocess.run(command, cwd=folder, capture_output=True, text=True)
            if result.returncode:
                raise CannotBuild(f"cannot install Azurite: {last_line(result.stderr)}")
            (folder / "complete").touch()
    return folder / "node_modules" / ".bin" / "azurite-blob"


class Azurite:
    """A running server with one account and one container. `variables` are what a user sets."""

    def __init__(self, root: Path) -> None:
        self.root, self.port = root, free_port()
        self.key = base64.b64encode(secrets.token_bytes(64)).decode()
        self.url = f"http://127.0.0.1:{self.port}/{ACCOUNT}"
        self.variables = {
            "AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT,
            "AZURE_STORAGE_ACCOUNT_KEY": self.key,
            "AZURE_STORAGE_ENDPOINT": self.url,
            "AZURE_ALLOW_HTTP": "true",
            "AZURE_MSI_ENDPOINT": f"http://127.0.0.1:{self.port}/metadata",
        }
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, program: Path) -> None:
        with (self.root / "azurite.log").open("ab") as log:
            self._process = subprocess.Popen(
                [program, "--blobHost", "127.0.0.1", "--blobPort", str(self.port), "--disableTelemetry"],
                cwd=self.root,
                env={"PATH": os.environ["PATH"], "HOME": str(self.root), "AZURITE_ACCOUNTS": f"{ACCOUNT}:{self.key}"},
                stdout=log,
                stderr=log,
                preexec_fn=end_with_parent,
            )
        output = (self.root / "azurite.log").read_text
        until(lambda: "successfully listens" in output(), 90, output)
        httpx.put(f"{self.url}/{BUCKET}?restype=container&{self.token('c')}", trust_env=False).raise_for_status()

    def stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def token(self, permissions: str) -> str:
        """A shared access signature for the account."""
        fields = {"sp": permissions, "ss": "b", "srt": "sco", "st": "", "se": "2099-01-01T00:00:00Z"}
        fields |= {"sip": "", "spr": "", "sv": "2019-12-12"}
        signed = "\n".join([ACCOUNT, *fields.values(), ""])
        fields["sig"] = base64.b64encode(hmac.digest(base64.b64decode(self.key), signed.encode(), "sha256")).decode()
        return urlencode({name: value for name, value in fields.items() if value})

    def keys(self, prefix: str) -> list[str]:
        """The keys of all objects below `prefix`."""
        store = AzureStore(
            BUCKET, account_name=ACCOUNT, account_key=self.key, endpoint=self.url, client_options={"allow_http": True}
        )
        return sorted(each["path"] for each in store.list(prefix).collect())
