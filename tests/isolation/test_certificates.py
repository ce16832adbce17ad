"""Sandboxes trust the host's certificate authorities, wherever /etc/ssl links to."""

import subprocess
import sys

import pytest

HOST = """
import subprocess, sys

for folder in ("/etc/ssl", "/var/lib"):
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], check=True)
subprocess.run(["sh", "-ec", sys.argv[2]], check=True)
command = ["/bin/cat", "/etc/ssl/ca-bundle.pem", "/etc/ssl/certs/0a.0", "/etc/ssl/private/key"]
"""
TASK = """
from wingbeat.machine.sandbox import root

root.enter(sys.argv[1], [], [])
subprocess.run(command)
"""
BUILD_STEP = """
from pathlib import Path
from wingbeat.images import isolation, site, wrapper

made = site.Site(directory=Path(sys.argv[1]), sdk="")
made.tree.mkdir()
wrapper.run = lambda words, pass_fds, **_: subprocess.run(words, pass_fds=pass_fds)
alone = isolation.StepIsolation(caches=made.directory)
wrapper.run_wrapped(command, site=made, root=made.tree, folder="/", env={}, isolation=alone)
print(*made.tree.iterdir(), end="")
"""
SUSE = """
mkdir -p /var/lib/ca-certificates/pem /var/lib/keys
cd /var/lib/ca-certificates
echo bundle > ca-bundle.pem; echo authority > pem/ca.pem; ln -s ca.pem pem/0a.0; echo key > ../keys/key
ln -s /var/lib/ca-certificates/ca-bundle.pem /etc/ssl/ca-bundle.pem
ln -s ../../var/lib/ca-certificates/pem /etc/ssl/certs
ln -s /var/lib/keys /etc/ssl/private
"""


@pytest.mark.needs("sandboxes")
@pytest.mark.parametrize("program", [TASK, BUILD_STEP], ids=["task", "build step"])
@pytest.mark.usefixtures("starts_processes")
def test_linked_certificates_are_readable_and_linked_keys_are_not(tmp_path, program):
    command = ["unshare", "-Urmpf", "--mount-proc", sys.executable, "-c", HOST + program, tmp_path, SUSE]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.stdout == "bundle\nauthority\n", done.stderr
