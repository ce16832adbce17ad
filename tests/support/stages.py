"""Splits the tests that need only Python between the stages `default`, which is `make test`, and `processes`."""

import os
import re
import sys

import pytest

OTHER_STAGES = {"postgresql", "ha", "slow", "browser", "oidc", "s3", "kubernetes", "podman", "install", "helm", "node"}
"""Marks that other stages of .ci/stages.toml select."""
SHARED = {"tests/auth": "team", "tests/conformance": "server", "tests/golden": "server", "tests/images": "builds"}
"""Costly fixtures that the files of a folder share."""
COSTLY = re.compile(r"(^|/)(python[\d.]*|flyte|wingbeat|envoy)$")


def stage_of(item):
    """None if another stage has to select it."""
    if any(mark.name in OTHER_STAGES for mark in item.iter_markers()):
        return None
    return "processes" if "starts_processes" in item.fixturenames else "default"


def select(stage, items, config):
    config.hook.pytest_deselected(items=[item for item in items if stage_of(item) != stage])
    items[:] = [item for item in items if stage_of(item) == stage]


def group_of(item):
    """The tests of a group run in one xdist worker, in their order."""
    file = item.nodeid.partition("::")[0]
    folder = file.rpartition("/")[0]
    return folder if SHARED.get(folder) in item.fixturenames else file


def forks_servers(item):
    """The slow stages start every server as users do."""
    marks = {mark.name for mark in item.iter_markers()}
    return not marks & ({"real_start", "faults", "knative"} | OTHER_STAGES - {"kubernetes", "postgresql"})


class ProcessGuard:
    """A plugin for the stage `default`: it reports each test outside conformance that starts a costly program.

    What the product starts can depend on the host, so this is an error only in CI, which checks the host first."""

    def __init__(self):
        self._started = []

    def pytest_collection_finish(self):
        sys.addaudithook(self._audit)  # Not earlier, because imports raise many audit events.

    def _audit(self, event, arguments):
        if event in ("subprocess.Popen", "tests.fork"):
            words = [str(word) for word in arguments[1]]
            if sys.executable in words or COSTLY.search(words[0]):
                self._started.append(words[0])

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self):
        self._started.clear()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item):
        result = yield
        if self._started and not item.nodeid.startswith("tests/conformance/"):
            message = f"this test starts {self._started[0]}; let it or its fixture use the fixture `starts_processes`"
            if os.environ.get("CI"):
                pytest.fail(message, pytrace=False)
            item.warn(pytest.PytestWarning(message))
        return result
