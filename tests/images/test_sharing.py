"""Many builds at once, without a network, and forced ones."""

from __future__ import annotations

import concurrent.futures

import pytest
from flyteidl2.imagebuilder.definition_pb2 import Layer, PipOptions, PipPackages
from images_support import Builds, run, spec

NOWHERE = "http://127.0.0.1:9"


def wren(wheels, number: str = "1.0") -> bytes:
    options = PipOptions(extra_args=f"--no-index --find-links {wheels}")
    return spec(Layer(pip_packages=PipPackages(packages=[f"wren=={number}"], options=options)))


@pytest.mark.usefixtures("starts_processes")
def test_twenty_that_ask_for_the_same_new_image_cause_one_build(tmp_path, wheels):
    def ask(number: int) -> tuple[str, str]:
        one = Builds(tmp_path)
        return one.build(wren(wheels)).digest, one.log

    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        told = list(pool.map(ask, range(20)))
    assert len({digest for digest, _ in told}) == 1
    built = [log for _, log in told if " is ready (" in log]
    assert len(built) == 1, "the environment, and the one below it, are built by the same"


def test_what_the_cache_holds_is_enough_without_a_network(builds, tmp_path):
    builds.build(spec())
    alone = Builds(tmp_path)
    made = alone.build(spec(), HTTPS_PROXY=NOWHERE, HTTP_PROXY=NOWHERE, ALL_PROXY=NOWHERE, UV_HTTP_RETRIES="0")
    assert run(made, "import flyte; print('fine')") == "fine"


def test_a_forced_build_makes_the_image_anew_and_not_what_it_stands_on(builds, wheels):
    first = builds.build(wren(wheels))
    assert builds.build(wren(wheels)).created_at == first.created_at
    again = builds.build(wren(wheels), force=True)
    assert again.created_at > first.created_at
    assert builds.log.count("already exists") == 1


def test_an_image_in_use_is_not_made_anew(builds, wheels):
    first = builds.build(wren(wheels, "2.0"))
    builds.store.acquire(first.digest, "a-launch")
    assert builds.build(wren(wheels, "2.0"), force=True).created_at == first.created_at
    assert "in use" in builds.log
    builds.store.release("a-launch")
