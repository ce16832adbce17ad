"""A registry whose tag `latest` can be pushed again, and a run that shows which image it got."""

import contextlib
import hashlib
import io
import json
import platform
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

from tests.conformance import base_image

PROGRAM = """
import asyncio, flyte
from flyte.extras import ContainerTask

command, small = ["sh", "-c", "cat /word > /var/outputs/said"], flyte.Resources(cpu="100m", memory="100Mi")
say = ContainerTask(name="say", image={image!r}, command=command, outputs={{"said": str}}, resources=small)
driver = flyte.TaskEnvironment("driver", depends_on=[flyte.TaskEnvironment.from_task("say", say)])

@driver.task
async def main(count: int) -> str:
    async def one(n):
        with flyte.group(str(n)):
            return await say()
    try:
        return " ".join(await asyncio.gather(*map(one, range(count))))
    except flyte.errors.BaseRuntimeError as error:
        return f"{{error.code}}: {{error}}"
"""


class Registry:
    def __init__(self, folder, process):
        self.folder, self._process = folder, process
        self.address = f"127.0.0.1:{process.stdout.readline().strip()}"

    def push(self, word):
        """Make `tool` an image with a shell, whose file /word has that text."""
        with tarfile.open(fileobj=(data := io.BytesIO()), mode="w", dereference=True) as archive:
            programs = [Path(shutil.which(name)) for name in ("sh", "cat")]
            for path in sorted({*map(str, programs), *base_image.libraries(programs)}):
                archive.add(path)
            archive.add(programs[0], "bin/sh")
            for name, text in {"word": word, "etc/passwd": "", "etc/group": ""}.items():
                entry = tarfile.TarInfo(name)
                entry.size = len(text)
                archive.addfile(entry, io.BytesIO(text.encode()))
        layer = self._blob("layer.v1.tar", data.getvalue())
        about = {
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "os": "linux",
            "config": {"Env": ["PATH=/usr/bin:/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
        }
        config = self._blob("config.v1+json", json.dumps(about).encode())
        (self.folder / "tool").write_text(json.dumps({"schemaVersion": 2, "config": config, "layers": [layer]}))

    def _blob(self, kind, data):
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        (self.folder / digest).write_bytes(data)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest, "size": len(data)}

    def requests(self):
        """The numbers of requests for manifests and for blobs since the last call."""
        text = (self.folder / "requests").read_text()
        (self.folder / "requests").write_text("")
        return text.count("/manifests/"), text.count("/blobs/")

    def stop(self):
        self._process.kill()
        self._process.wait()


@contextlib.contextmanager
def registry(folder):
    folder.mkdir()
    command = [sys.executable, "-I", Path(__file__).with_name("registry.py"), folder, "0"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Registry(folder, process)
        finally:
            process.kill()


def said(server, folder, image, count=1):
    """The words that the container tasks of a new run find in the image, or their error."""
    (folder / "moving.py").write_text(PROGRAM.format(image=image))
    done = server.go("moving", "main", "--count", str(count), cwd=folder, timeout=200)
    assert done["phase"] == "SUCCEEDED", str(done["root"])
    return done["outputs"][0]
