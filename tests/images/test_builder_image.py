"""Both Containerfiles of deploy/, built as they are, and a build pod's command in the result. Run `.ci/run podman`."""

import json
import os
import subprocess

import msgspec
import pytest
from flyteidl2.task.common_pb2 import Outputs
from images_support import SDK, layer, spec
from tests.guides import images
from tests.images.strict_registry import CACHE_TAG, strict_registry

from wingbeat.images.build_run import Request
from wingbeat.images.cluster.buildah import BUILD_FILE, LOGINS_FILE, Build
from wingbeat.server.kubernetes.chart.render import render
from wingbeat.server.kubernetes.chart.values import Builds, Values

pytestmark = [pytest.mark.podman, pytest.mark.timeout(1200)]
CRI_O = ["CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "SETGID", "SETUID", "SETPCAP", "NET_BIND_SERVICE", "KILL"]
CONTAINERD = [*CRI_O, "AUDIT_WRITE", "MKNOD", "NET_RAW", "SETFCAP", "SYS_CHROOT"]
_NEW_USER = {"index": 0, "value": 0x10000000, "valueTwo": 0x10000000, "op": "SCMP_CMP_MASKED_EQ"}
NO_USER_NAMESPACES = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [
        {"names": ["clone", "unshare"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28, "args": [_NEW_USER]},
        {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": 38},  # Its flags are hidden from seccomp.
    ],
}
"""A seccomp profile that answers as a kernel with `user.max_user_namespaces = 0` does."""
ONE_WORD = layer(commands={"cmd": ["echo built > /word"]})


@pytest.fixture(scope="module")
def podman(tmp_path_factory):
    """Runs a Podman that has the image `builder`, and returns its output."""
    env = os.environ | images.podman(tmp_path_factory.mktemp("builder") / "podman", images.ROOT)

    def podman(*arguments):
        how = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        result = subprocess.run(["podman", *arguments], env=env, cwd=images.ROOT, **how)
        assert result.returncode == 0, result.stdout
        return result.stdout

    build = ["build", "--network=none", "-f"]
    podman(*build, "deploy/Containerfile", "-t", "wingbeat", ".")
    podman(*build, "deploy/builder.Containerfile", "--build-arg=WINGBEAT=wingbeat", "-t", "builder", "deploy")
    yield podman
    podman("rmi", "--all", "--force")


@pytest.fixture(scope="module")
def registry(tmp_path_factory, podman):
    """It has the SDK's default image as `team/base`."""
    folder = tmp_path_factory.mktemp("registry")
    with strict_registry(folder) as registry:
        base = f"{registry.host}/team/base:1"
        archive = images.write_images(folder / "base.tar", {base: images.task_images()[images.base_image.NAME]})
        podman("load", "-i", archive)
        archive.unlink()
        podman("push", "--tls-verify=false", base)
        yield registry


@pytest.fixture
def build(podman, registry, tmp_path):
    """Runs a build pod's command with a runtime's default `capabilities`. Returns its log and the image."""
    values = Values(image="wingbeat", storage="s3://b", registry=registry.host, builds=Builds(image="builder"))
    (template,) = (each["template"] for each in render(values, "wingbeat") if each["kind"] == "PodTemplate")
    of_chart = template["spec"]["containers"][0]["securityContext"]["capabilities"]["add"]

    def build(project, capabilities, *, seccomp="unconfined"):
        (tmp_path / "spec.pb").write_bytes(spec(ONE_WORD, base_image=f"{registry.host}/team/base:1"))
        request = Build(
            request=Request("words:1", str(tmp_path / "spec.pb"), ""),
            target=f"{registry.host}/team/{project}:words",
            insecure=True,
            force=False,
            sdk=SDK,
            user=1000,
            storage=str(tmp_path),
            storage_variables={},
            outputs=str(tmp_path),
            secrets={},
        )
        (tmp_path / BUILD_FILE).write_bytes(msgspec.json.encode(request))
        (tmp_path / LOGINS_FILE).write_text('{"auths": {}}')
        options = ["--rm", "--network=host", "--volume=/var/lib/containers", f"--volume={tmp_path}:{tmp_path}"]
        options += ["--cap-drop=all", f"--cap-add={','.join({*capabilities, *of_chart})}"]
        options += [f"--security-opt=seccomp={seccomp}", "--security-opt=apparmor=unconfined"]
        log = podman("run", *options, "builder", "python", "-m", Build.__module__, tmp_path)
        (output,) = Outputs.FromString((tmp_path / "outputs.pb").read_bytes()).literals
        image = output.value.scalar.primitive.string_value
        assert podman("run", "-q", "--rm", "--network=none", "--tls-verify=false", image, "cat", "/word") == "built\n"
        return log, image

    return build


def test_the_image_has_the_python_and_the_debian_release_that_its_containerfile_names(podman):
    script = '. /etc/os-release; echo $(python -V | grep -o "3\\.[0-9]*" | head -1)-slim-$VERSION_CODENAME'
    tag = podman("run", "--rm", "--network=none", "wingbeat", "sh", "-c", script).strip()
    assert f"/python:{tag}\n" in (images.ROOT / "deploy/Containerfile").read_text()


def test_it_builds_under_containerd_and_the_next_pod_reuses_the_layers(build, registry):
    _, first = build("shop", CONTAINERD)
    assert any(map(CACHE_TAG.fullmatch, registry.tags("team/shop")))
    assert build("shop", CONTAINERD)[1] == first


def test_it_builds_under_cri_o_although_the_registry_refuses_the_cache(build, registry):
    registry.without_cache.add("team/sales")
    log, _ = build("sales", CRI_O)
    assert "building without storing layers" in log
    assert registry.tags("team/sales") == ["words"]


def test_with_sys_admin_it_builds_on_a_node_without_user_namespaces(build, tmp_path):
    (profile := tmp_path / "seccomp.json").write_text(json.dumps(NO_USER_NAMESPACES))
    with pytest.raises(AssertionError, match="CLONE_NEWUSER"):
        build("stock", CONTAINERD, seccomp=profile)
    build("stock", [*CONTAINERD, "SYS_ADMIN"], seccomp=profile)
