"""A patch that guards a result fails the call if it does not fit the SDK, and leaves other calls alone."""

import subprocess
import sys

import pytest

from wingbeat.sdk import internals
from wingbeat.sdk.guards import GUARDED_CALLS
from wingbeat.sdk.needs import unmet

CHANGE = """
import asyncio, pathlib, flyte, flyte.app, flyte.io, flyte.remote, flyte.types
import {module} as changed
{change}
flyte.init()
"""
ENCODE = "asyncio.run(flyte.types.TypeEngine.to_literal({0}, {1}, flyte.types.TypeEngine.to_literal_type({1})))"
GUARDS = {  # The change to the SDK, a call that it makes unsafe, and one that must still work.
    "client directory uploads": (
        ("flyte.remote._data", "del changed._upload_single_file"),
        "flyte.remote.upload_dir(pathlib.Path('.'))",
        "flyte.io.File.from_existing_remote('s3://bucket/a')",
    ),
    "complete folder uploads": (
        ("flyte.storage._storage", "changed.put = None"),
        "flyte.io.Dir.from_local_sync('.')",
        "flyte.io.Dir.from_existing_remote('s3://bucket/a')",
    ),
    "pandas frames as they were sent": (
        ("flyte.io._dataframe.basic_dfs", "changed.PandasToParquetEncodingHandler.encode = lambda self, frame: None"),
        "import pandas; " + ENCODE.format("pandas.DataFrame({'a': [1]})", "pandas.DataFrame"),
        ENCODE.format("1", "int"),
    ),
    "links in code bundles": (
        ("flyte._code_bundle._packaging", "del changed.ls_relative_files"),
        "flyte._code_bundle.build_code_bundle(pathlib.Path(), additional_files=('data',))",
        "flyte._code_bundle.build_code_bundle(pathlib.Path(), additional_files=()).close()",
    ),
    "credentials in code bundles": (
        ("flyte._code_bundle.bundle", "del changed.list_relative_files_to_bundle"),
        "flyte._code_bundle.build_code_bundle(pathlib.Path(), additional_files=('data',))",
        "flyte._code_bundle.build_code_bundle(pathlib.Path(), additional_files=()).close()",
    ),
    "private image builds": (
        ("flyte._internal.imagebuild.remote_builder", "del changed.tempfile"),
        "changed.RemoteImageBuilder().build_image(None)",
        "changed.RemoteImageBuilder().get_checkers()",
    ),
    "confinement of flyte.sandbox code": (
        ("flyte.sandbox._code_sandbox", "del changed._Sandbox._make_container_task"),
        "flyte.sandbox.create(code='pass')",
        "flyte.sandbox.ImageConfig()",
    ),
    "client app selection": (
        ("flyte._internal.resolvers.app_env", "changed.AppEnvResolver.loader_args = lambda self, app: ''"),
        "flyte.app.AppEnvironment('web').container_cmd(None)",
        "flyte.app.AppEnvironment('web')",
    ),
    "client app variables": (
        ("flyte._serve", "del changed._Serve._serve_remote"),
        "flyte.with_servecontext(env_vars={'A': '1'})",
        "flyte.with_servecontext(env_vars={})",
    ),
    "client outputs of failed runs": (
        ("sys", "flyte.remote.ActionDetails; changed.modules['flyte.remote._action'] = None"),
        "flyte.remote.ActionDetails(None).outputs()",
        "flyte.remote.ActionDetails(None)",
    ),
}


@pytest.mark.parametrize("feature", GUARDED_CALLS)
def test_each_guarded_call_exists_and_belongs_to_a_feature(feature):
    assert feature in internals.FEATURES
    assert unmet(GUARDED_CALLS[feature]) == ""


@pytest.mark.parametrize("feature", GUARDS)
@pytest.mark.usefixtures("starts_processes")
def test_a_guard_that_does_not_fit_refuses_only_its_calls(feature, tmp_path):
    (module, change), unsafe, safe = GUARDS[feature]
    program = CHANGE.format(module=module, change=change) + f"{safe}\nprint('served')\n{unsafe}\n"
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout.startswith("served\n") and done.returncode == 1, done.stderr
    assert f"is refused, because Wingbeat's feature {feature!r}" in done.stdout + done.stderr


IN_A_TASK = """
import os, flyte, flyte.models, flyte.remote, flyte._initialize
from flyte._internal.controllers.remote._core import Controller
from flyte._internal.runtime import io, taskrunner
from wingbeat.sdk import task
from wingbeat.sdk.guards import SdkIncompatible
from wingbeat.sdk.replay import hooks
from wingbeat.sdk.runtime.secret_sources import SOURCES_VARIABLE

{change}
os.environ.update({{hooks.LAUNCH_VARIABLE: '{{"generation": {generation}}}', SOURCES_VARIABLE: "[]"}})
{setup}
try:
    {call}
except Exception as error:
    print(isinstance(error, SdkIncompatible))
else:
    print(False)
"""
POD, PROCESS = "hooks.enable()", "task.require()"
CONDITION = "flyte.new_condition('approve')"
CHILD = "flyte.TaskEnvironment('env').task(os.path.isabs)('/')"


@pytest.mark.parametrize(
    ("setup", "change", "generation", "call", "is_refused"),
    [
        (POD, "del Controller.start_action", 1, CONDITION, True),
        (POD, "del Controller.start_action", 0, CONDITION, False),
        (POD, "del Controller.start_action", 1, "flyte.with_runcontext()", False),
        (POD, "del Controller.get_action", 1, CONDITION, True),
        (POD, "del Controller.get_action", 1, "flyte.with_runcontext()", True),
        (POD, "del Controller.get_action", 1, "flyte.remote.Task.get('t', version='1')", True),
        (POD, "del Controller.get_action", 0, "flyte.remote.Task.get('t', version='1')", False),
        (POD, "del Controller.get_action", 1, CHILD, True),
        (POD, "del Controller.get_action", 0, CHILD, False),
        (POD, "del Controller.start_action", 1, CHILD, False),
        (POD, "del flyte._context.Context.is_task_context", 1, CHILD, True),
        (POD, "del io.upload_error", 0, "flyte.trace(print)", True),
        (
            POD,
            "flyte.models.RawDataPath.get_random_remote_path = lambda self: 'taken'",
            0,
            "flyte.models.RawDataPath(path='s3://bucket').get_random_remote_path()",
            True,
        ),
        ("", "del taskrunner.run_task", 0, POD, True),
        (PROCESS, "del flyte._initialize._initialize_client", 0, "flyte.init_passthrough()", True),
        (PROCESS, "", 1, CONDITION, False),
    ],
)
@pytest.mark.usefixtures("starts_processes")
def test_a_task_is_refused_only_the_calls_whose_guards_do_not_fit(
    setup, change, generation, call, is_refused, tmp_path
):
    program = IN_A_TASK.format(setup=setup, change=change, generation=generation, call=call)
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == f"{is_refused}\n", done.stderr
