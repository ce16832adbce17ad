"""Which pods get the replay hooks, and which failures mean that a container cannot start with them."""

import hashlib
import json
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from wingbeat.plugins.pod import PodSettings, Role, build_pod
from wingbeat.plugins.pod.build import LABEL_RELAUNCHED
from wingbeat.plugins.pod.editor import protect_editor
from wingbeat.plugins.pod.pods import ContainerState, ContainerStatus, Metadata, Pod, Terminated
from wingbeat.plugins.pod.replay import (
    _START_ERROR,
    ANNOTATION_HOOKS,
    HOOKS,
    VALUE_HOOKS,
    ReplayHooks,
    has_replay_hooks,
    start_error,
)
from wingbeat.plugins.reusable.pool import Policy
from wingbeat.plugins.shared_pods.build import shared_pod
from wingbeat.sdk.bundle import in_place_of_a0, library
from wingbeat.sdk.replay.contract import LAUNCH_VARIABLE
from wingbeat.sdk.runtime.hooks_loader import HOOKS_VARIABLE
from wingbeat.sdk.runtime.masking import SOURCES_VARIABLE
from wingbeat.sdk.values.metadata import ORDER_KEY
from wingbeat.sdk.worker import pod_source
from wingbeat.storage import FolderStorage

from .support import CONTRACT, context, template

SERVE = msgspec.structs.replace(CONTRACT, replay=True, replay_events=True)


def made(attempt, contract=SERVE, **options):
    pod = build_pod(attempt, PodSettings(), contract, namespace="flyte", secrets_follow=True, **options)
    protect_editor(pod, attempt, lambda: b"key")
    ReplayHooks().add(pod, attempt, contract)
    return pod


def variables(pod):
    return {each["name"]: each.get("value") for each in pod["spec"]["containers"][0]["env"]}


def test_the_hooks_change_only_the_arguments_one_variable_and_one_annotation():
    plain, pod = made(context(template()), CONTRACT), made(context(template()))
    (container,), words = pod["spec"]["containers"], list(in_place_of_a0(HOOKS))
    assert container["args"][: len(words)] == words and not container["command"]
    assert max(len(each) for each in (*words, *pod_source())) < 120_000, "Linux limits an argument to 128 KiB"
    del container["args"][: len(words)], pod["metadata"]["annotations"][ANNOTATION_HOOKS]
    assert container["env"].pop()["name"] == LAUNCH_VARIABLE
    assert pod == plain


async def test_a_pod_stays_small_if_the_hooks_can_be_stored_and_a_relaunch_stores_them_again(tmp_path):
    storage, hooks = FolderStorage(tmp_path), ReplayHooks()
    assert await hooks.store(storage, context(template()), SERVE) == "", "its run is in a bucket"

    async def stored(generation):
        attempt = context(template(), generation=generation)
        attempt.action.spec = msgspec.structs.replace(attempt.action.spec, run_output_base=f"{tmp_path}/runs/r1")
        pod = build_pod(attempt, PodSettings(), SERVE, namespace="flyte")
        hooks.add(pod, attempt, SERVE, await hooks.store(storage, attempt, SERVE))
        assert len(json.dumps(pod)) < 16_000
        return Path(variables(pod)[HOOKS_VARIABLE].partition(" ")[2])

    (await stored(0)).unlink()
    assert not (await stored(0)).exists(), "it is written once for a run"
    assert (await stored(1)).exists()


@pytest.mark.parametrize(("change", "error"), [(b"", None), (b"\0", "it has been changed"), (None, "No such file")])
@pytest.mark.usefixtures("starts_processes")
def test_the_loader_runs_only_the_hooks_that_the_server_has_stored(tmp_path, change, error):
    if change is not None:
        (tmp_path / "hooks").write_bytes(library(HOOKS) + change)
    program = """
import asyncio, wingbeat.sdk.runtime.hooks_loader as loader, flyte._internal.runtime.entrypoints as sdk
sdk.load_and_run_task = lambda: asyncio.sleep(0)
loader.install()
asyncio.run(sdk.load_and_run_task())
print(asyncio.as_completed.__wrapped__.__name__)
"""
    env = {HOOKS_VARIABLE: f"{hashlib.sha256(library(HOOKS)).hexdigest()} {tmp_path}/hooks", LAUNCH_VARIABLE: "{}"}
    done = subprocess.run([sys.executable, "-c", program], env=env, capture_output=True, text=True)
    assert (done.stdout == "as_completed\n") == (error is None), done.stderr
    assert not error or ("RuntimeSystemError: the replay hooks cannot be read" in done.stdout and error in done.stdout)


@pytest.mark.parametrize(
    ("contract", "env_vars", "hooked", "handed_back"),
    [
        (CONTRACT, {}, False, True),
        (CONTRACT, {"WINGBEAT_REPLAY": "strict"}, True, True),
        (CONTRACT, {"WINGBEAT_SUSPEND_AFTER": "30s"}, True, False),
        (SERVE, {}, True, True),
        (SERVE, {"WINGBEAT_HOOKS": "off"}, False, True),
        (CONTRACT, {"WINGBEAT_REPLAY": "off"}, False, True),
    ],
)
def test_who_gets_the_hooks_and_whose_pod_flyte_can_adopt(contract, env_vars, hooked, handed_back):
    pod = made(context(template(), env_vars=env_vars), contract)
    assert pod["spec"]["containers"][0]["args"][0] == ("python3" if hooked else "a0")
    assert (LAUNCH_VARIABLE in variables(pod)) == hooked
    assert (LABEL_RELAUNCHED not in pod["metadata"]["labels"]) == handed_back


@pytest.mark.usefixtures("starts_processes")
def test_a_pod_whose_replay_is_off_gets_only_the_hooks_for_values(tmp_path):
    attempt = context(template(), env_vars={"WINGBEAT_REPLAY": "off"})
    pod, plain = made(attempt), made(attempt, CONTRACT)
    words = in_place_of_a0(VALUE_HOOKS)
    assert pod["spec"]["containers"][0]["args"] == [*words, *plain["spec"]["containers"][0]["args"]]
    assert variables(pod) == variables(plain)
    assert not has_replay_hooks(Pod(Metadata(annotations=pod["metadata"]["annotations"])))
    program = f"""
import asyncio, flyte._bin.runtime, flyte.types as sdk
sdk._load_custom_type_transformers = lambda: None  # The image has no client plugin.
async def main(cls=dict[str, int]):
    literal = await sdk.TypeEngine.to_literal({{"b": 1, "a": 2}}, cls, sdk.TypeEngine.to_literal_type(cls))
    print(dict(literal.metadata))
flyte._bin.runtime.main = lambda: asyncio.run(main())
{words[3]}
"""
    done = subprocess.run([sys.executable, "-c", program, "a0"], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == f"{ {ORDER_KEY: '1,0'} }\n", done.stderr


def test_debug_sessions_other_commands_and_pods_of_operators_stay_unchanged():
    other, raw = template(), template(type="raw-container")
    other.container.args[0] = raw.container.args[0] = "train"
    raw.container.data_config.enabled = True
    for attempt in (context(template(), env_vars={"_F_E_VS": "1"}), context(other), context(raw)):
        assert made(attempt) == made(attempt, CONTRACT)
    base = {"spec": {"containers": [{"name": "default", "env": [{"name": "_F_E_VS", "value": "1"}]}]}}
    assert made(context(template()), pod_template=base) == made(context(template()), CONTRACT, pod_template=base)
    head, plain = (
        build_pod(context(template()), PodSettings(), each, namespace="flyte", role=Role(container="head"))
        for each in (SERVE, CONTRACT)
    )
    assert head == plain


def test_a_command_that_a_pod_template_puts_in_front_of_a0_starts_the_hooks_as_an_entry_point_does():
    base = {"spec": {"containers": [{"name": "default", "command": ["launcher"]}]}}
    (container,) = made(context(template()), pod_template=base)["spec"]["containers"]
    (without,) = made(context(template()))["spec"]["containers"]
    assert (container["command"], container["args"]) == (["launcher"], without["args"])


@pytest.mark.usefixtures("starts_processes")
def test_the_loader_ends_a_task_whose_sdk_it_cannot_patch():
    program = """
import wingbeat.sdk.runtime.hooks_loader as loader, flyte._internal.runtime.entrypoints as sdk
del sdk.load_and_run_task
loader.install()
"""
    done = subprocess.run([sys.executable, "-c", program], env={HOOKS_VARIABLE: "a b"}, capture_output=True, text=True)
    assert done.returncode == 1 and _START_ERROR.search(done.stderr), done.stderr


def test_pods_with_the_hooks_are_told_where_their_secrets_are():
    task = template()
    secrets = task.security_context.secrets
    secrets.add(key="db-password")
    secrets.add(key="token", env_var="API_TOKEN")
    secrets.add(key="Cert", mount_requirement="FILE")
    attempt = context(task)

    def worker(contract):
        alone = made(attempt, contract)
        return shared_pod(
            alone, attempt, name="w", pool="k", policy=Policy(name="w"), key_digest="d", contract=contract
        )

    for pod in (made(attempt), worker(SERVE)):
        assert json.loads(variables(pod)[SOURCES_VARIABLE]) == ["DB_PASSWORD", "API_TOKEN", "/etc/flyte/secrets/Cert"]
    assert SOURCES_VARIABLE not in variables(made(attempt, CONTRACT)) | variables(worker(CONTRACT))
    assert LAUNCH_VARIABLE not in variables(worker(SERVE)), "each request brings its own"
    assert worker(SERVE)["metadata"] == worker(CONTRACT)["metadata"]


@pytest.mark.parametrize(
    ("code", "text", "blamed"),
    [
        (128, 'unable to start container process: exec: "python3": executable file not found in $PATH: unknown', True),
        (127, "[FATAL tini (7)] exec python3 failed: No such file or directory", True),
        (2, "[dumb-init] python3: No such file or directory", True),
        (2, "error: Failed to spawn: `python3`\n  Caused by: No such file or directory (os error 2)", True),
        (127, "pyenv: python3: command not found", True),
        (127, "", True),
        (1, "", False),
        (127, "Flyte runtime started for action a0\nsh: 1: python3: not found", False),
        (1, "ImportError: /usr/lib/python3.12/x.so: libz.so: No such file or directory", False),
        (128, 'exec: "/entry.sh": stat /entry.sh: no such file or directory', False),
    ],
)
def test_only_a_failure_to_start_the_hooks_is_blamed_on_them(code, text, blamed):
    def container(message):
        return ContainerStatus(state=ContainerState(terminated=Terminated(exit_code=code, message=message)))

    assert bool(start_error(container(text), [])) == blamed
    assert bool(start_error(container(""), text.splitlines())) == blamed
