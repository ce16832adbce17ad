"""Sandboxes trust the host's certificate authorities, wherever /etc/ssl links to."""

import subprocess
import sys

import pytest

PROGRAM = """
import subprocess, sys
from wingbeat.machine.sandbox import root

for folder in ("/etc/ssl", "/var/lib"):
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], check=True)
subprocess.run(["sh", "-ec", sys.argv[2]], check=True)
root.enter(sys.argv[1], [], [])
subprocess.run("cat /etc/ssl/ca-bundle.pem /etc/ssl/certs/0a.0 /etc/ssl/private/key", shell=True)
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
def test_linked_certificates_are_readable_and_linked_keys_are_not(tmp_path):
    command = ["unshare", "-Urmpf", sys.executable, "-c", PROGRAM, tmp_path, SUSE]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.stdout == "bundle\nauthority\n", done.stderr
