"""The SDK with a pod's variables and patches, between the bucket proxy and real stores."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from wingbeat.execution import Contract
from wingbeat.execution.credentials import Workload
from wingbeat.plugins.pod.bucket_keys import Holder, PodKeys
from wingbeat.sdk.bundle import library
from wingbeat.sdk.runtime import bucket_proxy
from wingbeat.storage import StorageUnavailable, access_variables, open_storage
from wingbeat.storage.proxy.keys import AccessKey
from wingbeat.storage.proxy.scope import DataScope

from .s3_server import BUCKET
from .test_bucket_proxy import FOREIGN, OWN, SCHEMES, loop, proxy  # noqa: F401

pytestmark = [pytest.mark.s3, pytest.mark.timeout(300)]
HOLDER = Holder(Workload("run", "local", "shop", "development", "r1"), "r1")
PATCH = (
    "import sys, zlib; exec(zlib.decompress(sys.stdin.buffer.read()), {})\n"
    "sys.modules['_wingbeat.sdk.runtime.bucket_proxy'].install_in_pod()\n"
)
COPY = """
import asyncio, sys, flyte.storage
async def main(source, target):
    await flyte.storage.put(await flyte.storage.get(source, "local"), target)
try:
    asyncio.run(main(*sys.argv[1:]))
except Exception as error:
    sys.exit(f"{error!r} {error.__cause__!r}")
"""


@pytest.fixture
def keys(proxy):  # noqa: F811
    storage = proxy.storage.base_uri
    return PodKeys(
        Contract("http://wingbeat:8090", signing_key=b"k" * 32),
        url=proxy.server.base_url,
        storage=storage,
        access=access_variables(storage, os.environ),
        has_own_credentials=lambda project: False,
    )


def admit(proxy, keys, variables):  # noqa: F811
    key_id = bucket_proxy.Proxy(*json.loads(variables[bucket_proxy.PROXY_VARIABLE])).key_id
    assert keys.holder(key_id) == HOLDER and keys.holder(key_id[:-1]) is None
    proxy.keys[key_id] = AccessKey(keys.secret(HOLDER), DataScope("shop", ("development",)))


@pytest.fixture
def copy(proxy, keys, tmp_path):  # noqa: F811
    """Copies an object as a pod with these variables of its own does. Returns its error."""

    def copy(source, target, *, patched=True, **own):
        given = {"_U_EP_OVERRIDE": keys.secret(HOLDER), **own}
        container = {"env": [{"name": name, "value": value} for name, value in given.items()]}
        keys.give({"containers": [container]}, HOLDER)
        env = {
            each["name"]: each["value"].replace("$(_U_EP_OVERRIDE)", keys.secret(HOLDER)) for each in container["env"]
        }
        admit(proxy, keys, env)
        done = subprocess.run(
            [sys.executable, "-c", PATCH * patched + COPY, source, target],
            input=library(Path(bucket_proxy.__file__)),
            env=env | {"HOME": str(tmp_path), "AWS_METADATA_ENDPOINT": "http://127.0.0.1:9"},
            cwd=tmp_path,
            capture_output=True,
        )
        return done.stderr.decode() if done.returncode else ""

    return copy


@pytest.mark.parametrize(("scheme", "patched"), [*((each, True) for each in SCHEMES), ("s3", False)])
def test_a_pod_uses_its_projects_data_and_no_other(proxy, copy, patched):  # noqa: F811
    for folder in (OWN, FOREIGN):
        proxy.store(f"{folder}/table", folder.encode())
    own, foreign = proxy.storage.join(OWN), proxy.storage.join(FOREIGN)
    assert not copy(f"{own}/table", f"{own}/copy", patched=patched)
    assert proxy.stored(f"{OWN}/copy") == OWN.encode()
    assert "403" in copy(f"{foreign}/table", f"{own}/stolen", patched=patched)
    assert "403" in copy(f"{own}/table", f"{foreign}/table", patched=patched)


@pytest.mark.parametrize("prefix", ["", "FLYTE_"])
def test_a_pods_own_keys_reach_data_outside_the_storage(proxy, copy, s3, prefix):  # noqa: F811
    s3.store().put("lab/samples", b"samples")
    source, target = f"s3://{BUCKET}/lab/samples", proxy.storage.join(OWN, "samples")
    assert "403" in copy(source, target)
    own = {f"{prefix}AWS_ACCESS_KEY_ID": s3.access_key, f"{prefix}AWS_SECRET_ACCESS_KEY": s3.secret_key}
    assert not copy(source, target, **own)
    assert proxy.stored(f"{OWN}/samples") == b"samples"


@pytest.mark.parametrize("scheme", SCHEMES)
def test_an_image_build_opens_the_storage_with_its_runs_key(proxy, keys, monkeypatch):  # noqa: F811
    proxy.store(f"{FOREIGN}/table", b"foreign")
    variables = keys.variables(HOLDER)
    admit(proxy, keys, variables)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    storage = open_storage(proxy.storage.base_uri)
    proxy.wait(storage.put(storage.join(OWN, "outputs.pb"), b"image"))
    assert proxy.stored(f"{OWN}/outputs.pb") == b"image"
    with pytest.raises(StorageUnavailable, match="another project"):
        proxy.wait(storage.get(storage.join(FOREIGN, "table")))
