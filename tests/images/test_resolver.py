"""Image commands can read the resolver configuration wherever /etc/resolv.conf links to."""

import subprocess
import sys

import pytest

PROGRAM = """
import pathlib, subprocess, sys
from wingbeat.images import sandbox

environment = pathlib.Path(sys.argv[1])
tree = environment / "tree"
tree.mkdir()
for folder in ("/run", "/mnt", "/etc"):
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], check=True)
subprocess.run(sys.argv[2], shell=True, check=True)
entries = sandbox.host_entries()
words = sandbox.arguments(entries=entries, tree=tree, environment=environment, visible=[], folder="/")
subprocess.run([*words, "cat", "/etc/resolv.conf"])
sandbox.tidy(tree, entries, [environment, pathlib.Path(sandbox.VENV)])
print("left in the image:", list(tree.iterdir()))
"""
LINKS = {
    "systemd-resolved": "mkdir /run/resolve; ln -s ../run/resolve/stub.conf /etc/resolv.conf",
    "chain": "ln -s /run/b /run/a; ln -s /run/a /etc/other; ln -s other /etc/resolv.conf",
    "wsl": "mkdir /mnt/wsl; ln -s /mnt/wsl/resolv.conf /etc/resolv.conf",
}


@pytest.mark.needs("bubblewrap")
@pytest.mark.parametrize("layout", LINKS)
@pytest.mark.usefixtures("starts_processes")
def test_a_linked_resolv_conf_is_readable_in_the_sandbox(tmp_path, layout):
    setup = f"{LINKS[layout]}; echo nameserver 127.0.0.53 > /etc/resolv.conf"
    command = ["unshare", "-Urm", sys.executable, "-c", PROGRAM, tmp_path, setup]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.stdout == "nameserver 127.0.0.53\nleft in the image: []\n", done.stderr
