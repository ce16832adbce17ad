"""`wingbeat images`: what was built, and what goes."""

from __future__ import annotations

import datetime as dt
import json
import os
import sys

import pytest

from wingbeat.images.lockfile import Lockfile, Step
from wingbeat.images.packages import Package
from wingbeat.images.store import Environment, EnvironmentStore
from wingbeat.resources import ActionId
from wingbeat.server.local.slurm import STATE
from wingbeat.slurm.files import Records
from wingbeat.slurm.jobs import Record

from .conftest import Cli
from .test_errors import Golden

OLD, NEW = "a" * 24, "b" * 24


@pytest.fixture
def store(cli: Cli) -> EnvironmentStore:
    """An old environment and a new one."""
    store = EnvironmentStore(cli.data / "images")
    for digest, days, name in ((OLD, 40, "flyte:old"), (NEW, 2, "flyte:new")):
        environment = Environment(
            digest=digest,
            interpreter=sys.executable,
            python_version="3.12.1",
            sdk_version="2.12.1",
            size=3 << 20,
            layers=("pip packages wren",),
            variables={"TREE": "elm"},
            created_at=dt.datetime.now(dt.UTC) - dt.timedelta(days=days),
        )
        with store.build(digest, lambda: None) as stage:
            assert stage is not None
            stage.commit(environment)
        store.set_name(name, digest)
    return store


def test_they_are_listed_the_last_used_first(cli: Cli, store: EnvironmentStore) -> None:
    listed = cli("images", "list").out.splitlines()
    assert [line.split()[:5] for line in listed[1:]] == [
        [NEW[:12], "flyte:new", "3.12.1", "2.12.1", "3"],
        [OLD[:12], "flyte:old", "3.12.1", "2.12.1", "3"],
    ]
    assert [entry["digest"] for entry in json.loads(cli("images", "list", "--output", "json").out)] == [NEW, OLD]
    assert cli("images", "list").err.startswith("Total: 6 ")


def test_one_is_shown_by_its_name_or_the_beginning_of_its_digest(cli: Cli, store: EnvironmentStore) -> None:
    for wanted in ("flyte:old", "flyte:o", "aaaa", f"env:flyte:old@{OLD}"):
        shown = cli("images", "show", wanted).out
        assert OLD in shown and "TREE=elm" in shown and "pip packages wren" in shown


def test_old_ones_go_after_a_question_and_what_is_in_use_stays(cli: Cli, store: EnvironmentStore) -> None:
    assert "Would remove 1" in cli("images", "prune", "--dry-run").out
    assert cli("images", "prune", answer="n\n").code != 0
    assert store.get(OLD)
    assert "Removed 1" in cli("images", "prune", answer="y\n").out
    assert store.get(OLD) is None
    store.acquire(NEW, "a-launch")
    cli("images", "prune", "--older-than", "0s", "--yes")
    assert store.get(NEW)
    store.release("a-launch")
    assert json.loads(cli("images", "prune", "--older-than", "0s", "--yes", "--output", "json").out) == [NEW]


def test_prune_keeps_the_environment_of_a_slurm_job(cli: Cli, store: EnvironmentStore) -> None:
    records = Records(cli.data / STATE)
    records.save(Record(token="a.job", action=ActionId("org", "project", "domain", "run", "a0"), attempt=1))
    store.acquire(NEW, "a.job")
    os.utime(store.root / "leases" / NEW / "a.job", (1, 1))
    cli("images", "prune", "--older-than", "0s", "--yes")
    assert store.get(NEW)
    records.remove("a.job")
    cli("images", "prune", "--older-than", "0s", "--yes")
    assert not store.get(NEW)


def test_freeze_prints_the_packages_of_an_image_also_after_its_removal(cli: Cli, store: EnvironmentStore) -> None:
    git = "git+https://example.com/owl@0a1b"
    packages = (Package("owl", "2", git), Package("wren", "1.0", sha256="ab"), Package("zlib", "1.3-h0", "conda"))
    store.save_lockfile(OLD, Lockfile(sdk="2.12.1", layers=1, steps=(Step(packages),)))
    assert json.loads(cli("images", "freeze", "aaaa", "--output", "json").out)[1]["sha256"] == "ab"
    assert store.remove(OLD)
    assert cli("images", "freeze", "flyte:old").out == f"owl @ {git}\nwren==1.0\n# zlib 1.3-h0 (conda)\n"
    assert "no record of its packages" in cli("images", "freeze", "flyte:new").err


def test_prune_refuses_if_it_cannot_read_the_database(cli: Cli, store: EnvironmentStore) -> None:
    (cli.data / "wingbeat.db").write_text("This is not a database." * 100)
    refused = cli("images", "prune", "--yes")
    assert refused.code == 1 and "nothing was removed" in refused.err and store.get(OLD)


def test_without_any_the_command_says_how_one_comes_to_be(cli: Cli) -> None:
    listed = cli("images", "list")
    assert (listed.code, "No image has been built yet" in listed.out) == (0, True)
    assert cli("images", "prune", "--yes").out == "There is nothing to remove.\n"
    assert not cli.data.exists(), "a look changes nothing"


def test_one_that_is_not_there(cli: Cli, store: EnvironmentStore, golden: Golden) -> None:
    golden("no-such-image", cli("images", "show", "flyte:none"), {"home": cli.home})


def test_an_age_that_is_none(cli: Cli, store: EnvironmentStore, golden: Golden) -> None:
    golden("no-such-age", cli("images", "prune", "--older-than", "soon"), {"home": cli.home})
