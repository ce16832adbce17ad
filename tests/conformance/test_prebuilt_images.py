"""A prebuilt image is refused where it would not be used."""

import pytest

IMAGE, REMEDY = "registry.example/lab/train:3", "--unknown-images own"


@pytest.fixture
def server(start_server):
    return start_server("--containers", "sandbox")


def test_a_prebuilt_image_is_refused_before_its_task_starts_and_a_container_task_is_not(server):
    for command in (
        ("run", "prebuilt_images.py", "train"),
        ("run", "prebuilt_images.py", "train_by_name"),
        ("run", "prebuilt_images.py", "drive"),
        ("run", "prebuilt_images.py", "drive_by_name"),
        ("deploy", "prebuilt_images.py", "prebuilt"),
        ("deploy", "prebuilt_images.py", "site"),
    ):
        refused = server.flyte(*command, check=False)
        assert refused.code and IMAGE in refused.flat and REMEDY in refused.flat, command

    server.flyte("deploy", "prebuilt_images.py", "conductor")
    assert server.go("prebuilt_images", "beside_a_container")["outputs"] == [1]
    server.start("prebuilt_images", "raw")


@pytest.mark.needs("sandboxes")
def test_a_container_task_does_not_run_the_hosts_programs_unless_that_was_chosen(start_server):
    seen = start_server("--isolation", "sandbox").go("prebuilt_images", "raw")
    assert seen["phase"] == "FAILED"
    assert "'alpine:3'" in str(seen["root"]) and "server option --containers sandbox" in str(seen["root"])


@pytest.mark.parametrize(("image", "task"), [(f"trainer={IMAGE}", "drive_referenced"), (IMAGE, "drive_automatic")])
def test_a_prebuilt_image_of_a_child_is_refused_at_once_if_an_option_gives_it(server, image, task):
    refused = server.flyte("run", "--image", image, "referenced_images.py", task, check=False)
    assert refused.code and IMAGE in refused.flat and REMEDY in refused.flat, refused.text
    server.flyte("run", "--image", image, "referenced_images.py", "without_children")


def test_the_option_that_the_refusal_names_lets_it_through(start_server):
    server = start_server(*REMEDY.split())
    assert server.go("prebuilt_images", "drive")["outputs"] == [1]
    server.flyte("deploy", "prebuilt_images.py", "site")


@pytest.mark.slow
def test_layers_on_a_prebuilt_image_are_not_built_without_it(server, start_server):
    refused = server.flyte("run", "layered_images.py", "on_prebuilt", check=False, timeout=300)
    assert refused.code and IMAGE in refused.flat and REMEDY in refused.flat, refused.text
    assert server.go("layered_images", "on_debian", timeout=300)["outputs"] == ["set"]
    assert start_server(*REMEDY.split()).go("layered_images", "on_prebuilt", timeout=300)["outputs"] == ["set"]
