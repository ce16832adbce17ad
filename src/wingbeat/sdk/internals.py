"""The table of SDK internals that each feature needs, and the probe that checks the installed SDK against it."""

from __future__ import annotations

from typing import NamedTuple

from .client import bundle_files, launcher, requirements, resident
from .client.internals import FEATURES as CLIENT_FEATURES
from .client.internals import LOGIN
from .modules import ERROR_CONVERTERS, LOADERS, PROGRAMS
from .needs import installed as installed
from .needs import unmet
from .replay import aborts, steps
from .replay.hooks import NEEDS as REPLAY_NEEDS
from .replay.hooks import OPTIONAL as OPTIONAL_REPLAY
from .replay.hooks import SUSPENSION_NEEDS
from .replay.paths import FEATURE as PATHS
from .replay.paths import NEED as PATHS_NEED
from .reusable.execution import NEEDS
from .runtime import (
    bucket_proxy,
    call_specs,
    dependencies,
    links,
    optimizations,
    queues,
    termination,
    unpickling,
)
from .runtime.masking import NEEDS as MASKING_NEEDS
from .values import hooks as values
from .values import passed_frames


class Feature(NamedTuple):
    needs: tuple[str, ...]
    """Each is `module:attribute`, optionally with the parameters that we pass by name, as in `module:function(a,b)`.
    Alternatives are separated by `|`. For a function that we replace, `module:function(a,b)!` also rules out any other
    parameter. A prefix lists the kinds of member that fit, as in `async,syncify module:function`: `def`, `async`,
    `syncify`, `property` or `value` (not callable). `attribute` is whatever instances read without a call: a field, an
    attribute that a method assigns, a property or a value. A plain decorator around a coroutine function is `async`."""
    without: str
    """What happens on an SDK that does not fit."""
    required: bool = False
    """Work that depends on it is refused, instead of running without it. `guards.py` has the rule."""
    plugin: str = ""
    """The feature applies only where this distribution is installed."""


def _loaders(program: str) -> tuple[str, ...]:
    module, names = LOADERS[program]
    return tuple(f"def {module}:{name}" for name in names)


FEATURES = {
    "storage folder": Feature(
        (
            "def flyte.storage._storage:get_protocol",
            "def flyte.storage._storage:get_random_local_path",
            "async flyte.storage._storage:get(from_path)",
            "async flyte.storage:get",
            "flyte.storage:is_remote",
            "flyte.storage:get_underlying_filesystem(path)",
            "def flyte.io._file:get_protocol",
            "def flyte.io._dir:get_protocol",
            "def,async flyte.io:File.download_sync(local_path)",
            "def flyte.models:RawDataPath.get_random_remote_path(file_name)",
            "attribute flyte.models:RawDataPath.path",
            "def flyte._context:internal_ctx",
            "attribute flyte._context:Context.raw_data",
            "attribute flyte._context:Context.has_raw_data",
            "async flyte.io.extend:DataFrameTransformerEngine.encode(df,df_type,protocol,format)",
        ),
        "tasks and apps are refused unless the storage is a bucket",
        required=True,
    ),
    bucket_proxy.FEATURE: Feature(
        bucket_proxy.NEEDS, "tasks and apps in sandboxes are refused if the storage is a bucket", required=True
    ),
    "storage in forked processes": Feature(
        ("def flyte.syncify:syncify._bg_loop.thread.is_alive",),
        "`from_local_sync` and `Dir.download_sync` may hang in a process that a task forks",
    ),
    "data frame errors": Feature(
        ("def flyte.io._dataframe.dataframe:get_credentials_error(uri,protocol)",),
        "the error for a missing data frame may not name it",
    ),
    "hashed files in blocks": Feature(
        ("async flyte.io._file:AsyncHashingReader.read(size)", "async flyte.io._file:AsyncHashingReader.__anext__"),
        "`File.from_local` with a `hash_method` may be very slow",
    ),
    "unpickling errors": Feature(
        tuple(unpickling.NEEDS.values()), "the error of a notebook's task or app that does not load names no versions"
    ),
    "secret masking": Feature(MASKING_NEEDS, "tasks with secrets are refused", required=True),
    termination.FEATURE: Feature(termination.NEEDS, "tasks are refused", required=True),
    dependencies.FEATURE: Feature(dependencies.NEEDS, "results from the server's task Python are not reused"),
    "reusable environments": Feature(NEEDS, "their tasks fail", required=True),
    PATHS: Feature((PATHS_NEED,), "tasks are refused new files and folders"),
    values.FEATURE: Feature(values.NEEDS, "inputs and outputs are refused"),
    values.FRAMES_FEATURE: Feature(values.FRAMES_NEEDS, "data frames are refused as inputs and outputs"),
    "replay": Feature(REPLAY_NEEDS, "a task that is relaunched is refused its calls of tasks and traces"),
    **{name: Feature(part.needs, part.without) for name, part in OPTIONAL_REPLAY.items()},
    "suspension": Feature(SUSPENSION_NEEDS, "tasks with `WINGBEAT_SUSPEND_AFTER` keep their process while they wait"),
    aborts.FEATURE: Feature(aborts.NEEDS, "a cancelled child may go on, which its parent's log says"),
    steps.FEATURE: Feature(steps.NEEDS, "each call of a task or trace is slower"),
    queues.FEATURE: Feature(
        queues.NEEDS, "a deployed task loses its `queue`, and its `override(queue=...)` is refused"
    ),
    "container task errors": Feature(
        ("async flyte._internal.runtime.io:upload_error(err,output_prefix,recoverable)",),
        "a failed container task reports an exit code instead of its error",
    ),
    "PyTorch on one machine": Feature(
        ("def flyteplugins.pytorch.task:LaunchConfig(min_nodes,max_nodes,nproc_per_node,rdzv_backend,local_addr)",),
        "PyTorch tasks fail",
        required=True,
        plugin="flyteplugins-pytorch",
    ),
    "training across nodes": Feature(
        (
            "def flyteplugins.pytorch.task:elastic_launch",
            *(f"def {module}:convert_from_native_to_error" for module in ERROR_CONVERTERS),
        ),
        "PyTorch tasks with several nodes fail on Slurm",
        plugin="flyteplugins-pytorch",
    ),
    "apps acting as their caller": Feature(
        ("async flyte._initialize:_initialize_client(auth_type,endpoint,insecure)",),
        "`flyte.init_passthrough()` is refused",
    ),
    bundle_files.TASK_BUNDLES: Feature(
        bundle_files.BUNDLE_CACHE, "`flyte.run` in a task or app may fail for a day after the data folder has changed"
    ),
    "wingbeat run": Feature(launcher.NEEDS, "the command refuses to submit; `flyte run` and `wingbeat watch` work"),
    "requirements of a run": Feature(requirements.NEEDS, "`wingbeat run` does not warn about what the server lacks"),
    "wingbeat dev": Feature(resident.NEEDS, "the command refuses to start; `wingbeat run --recover` works"),
    "single sign-on in wingbeat commands": Feature(LOGIN, "`wingbeat` commands need an API key"),
    links.FEATURE: Feature(links.NEEDS, "links such as `run.url` in tasks and apps have the server's internal address"),
    "debugger": Feature(
        ("async flyte._debug.vscode:download_vscode()!", "value flyte._debug.vscode:DOWNLOAD_DIR"),
        "`flyte run --debug` fails",
    ),
    "forking": Feature(
        (
            f"def {PROGRAMS['a0']}:main.main(args,prog_name)",
            "def flyte.syncify._api:_BackgroundLoop(name)",
            "def flyte.syncify._api:_BackgroundLoop.stop",
            "attribute flyte.syncify._api:_BackgroundLoop.thread",
            "attribute flyte.syncify._api:_BackgroundLoop.loop",
        ),
        "every task starts a new interpreter, as with `--mode spawn`",
    ),
    "start detection": Feature(
        ("def,async flyte._internal.runtime.entrypoints:load_and_run_task",),
        "the start of a task is inferred from its threads",
    ),
    "task preloading": Feature(_loaders("a0"), "every task imports its libraries itself"),
    "app preloading": Feature(_loaders("fserve"), "every app replica imports its libraries itself"),
    **{name: Feature(needs, "tasks start more slowly") for name, needs in optimizations.NEEDS.items()},
    call_specs.FEATURE: Feature(call_specs.NEEDS, "each call of a task or trace is slower"),
    passed_frames.FEATURE: Feature(
        passed_frames.NEEDS, "a parent stores each data frame again, and the next task misses the cache"
    ),
    "type plugins on first use": Feature(
        (
            "def flyte.types:_load_custom_type_transformers()!",
            "def flyte.types:entry_points",
            "def flyte.types:TypeEngine.guess_python_type",
            *(f"value flyte.types:TypeEngine.{name}" for name in ("_REGISTRY", "lazy_import_lock")),
            "value flyte.io.extend:DataFrameTransformerEngine.DECODERS",
        ),
        "every task imports the libraries of all installed type plugins",
    ),
    "app definition without source lookup": Feature(optimizations.APP_NEEDS, "apps start more slowly"),
}
FEATURES.update((name, Feature(*row)) for name, row in CLIENT_FEATURES.items())


def problem(feature: str) -> str:
    """Why the installed SDK does not fit `feature`; empty if it does."""
    return unmet(FEATURES[feature].needs)
