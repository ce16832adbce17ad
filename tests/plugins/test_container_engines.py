"""What runs a container's command, as command lines."""

import msgspec

from wingbeat.plugins.container.engines import INPUTS, OUTPUTS, Container, _sandbox, words

CONTAINER = Container(
    name="c1",
    image="alpine:3",
    command=("sh",),
    args=("-c", "cat /var/inputs/a > /var/outputs/b"),
    variables=("TOKEN",),
    mounts=((INPUTS, "/var/inputs"), (OUTPUTS, "/var/outputs")),
    memory=1 << 30,
)


def test_an_engine_gets_names_of_variables_never_their_values():
    line = words("podman", CONTAINER)
    assert line[:5] == ["podman", "run", "--rm", "--name=c1", "--network=host"]
    assert "--env=TOKEN" in line and "--memory=1073741824" in line and f"--volume={INPUTS}:/var/inputs" in line
    assert line[-4:] == ["--entrypoint=sh", "alpine:3", "-c", "cat /var/inputs/a > /var/outputs/b"]


def test_on_this_computer_itself_the_folders_stand_where_their_paths_are_named():
    assert words("host", CONTAINER) == ["sh", "-c", f"cat {INPUTS}/a > {OUTPUTS}/b"]


def test_a_sandbox_makes_room_for_paths_that_are_not_there():
    there = {"/var": [("/var/log", ""), ("/var/run", "/run")]}
    line = " ".join(_sandbox(CONTAINER, lambda folder: there[folder], lambda path: path in ("/", "/var")))
    assert "--ro-bind / / --tmpfs /var --ro-bind-try /var/log /var/log --symlink /run /var/run" in line
    assert line.endswith(f"--bind {INPUTS} /var/inputs --bind {OUTPUTS} /var/outputs -- sh -c {CONTAINER.args[1]}")


def test_a_sandbox_has_gpu_devices_only_when_the_task_requests_some():
    for gpus in (0, 1):
        container = msgspec.structs.replace(CONTAINER, gpus=gpus)
        line = _sandbox(container, lambda folder: [("/dev/nvidia3", ""), ("/dev/sda", "")], lambda path: True)
        assert ("/dev/nvidia3" in line, "/dev/sda" in line) == (bool(gpus), False)
