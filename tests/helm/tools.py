"""Helm and the other programs of this suite."""

import json
import shutil
import subprocess
import time

from deploy_folder import DEPLOY
from tool_cache import alone_in, cached, conda_program

CHART = DEPLOY / "helm" / "wingbeat"
PACKAGES = {"helm": "kubernetes-helm=4", "traefik": "traefik=3"}


def program(name):
    return conda_program(PACKAGES[name], name)


def promtool():
    """conda-forge has none. Debian's package is only unpacked, because installing it would start a server."""
    if installed := shutil.which("promtool"):
        return installed
    folder = cached("promtool")
    with alone_in(folder):
        if not (folder / "usr/bin/promtool").exists():
            download = "(apt-get download promtool || apt-get download prometheus)"
            run("sh", "-c", f"({download} || (apt-get update && {download})) && dpkg -x prom*.deb .", cwd=folder)
    return folder / "usr/bin/promtool"


def install():
    return [*map(program, PACKAGES), promtool()]


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=400, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def helm(*arguments, values, **options):
    return run(program("helm"), *arguments, CHART, "--values=-", input=json.dumps(values), **options)


def until(check, what):
    deadline = time.monotonic() + 180
    while not (found := check()):
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.5)
    return found
