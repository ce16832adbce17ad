"""The table of SDK internals that each feature needs, and the probe that checks the installed SDK against it."""

from __future__ import annotations

import importlib
from typing import NamedTuple

from . import links, unpickling
from .client.internals import FEATURES as CLIENT_FEATURES
from .modules import ERROR_CONVERTERS, LOADERS, PROGRAMS
from .needs import resolve as resolve
from .needs import unmet
from .reusable.execution import NEEDS
from .suspension.patches import NEEDS as SUSPENSION_NEEDS


class Feature(NamedTuple):
    needs: tuple[str, ...]
    """Each is `module:attribute`, optionally with the parameters that we pass by name, as in `module:function(a,b)`.
    Alternatives are separated by `|`. For a function that we replace, `module:function(a,b)!` also rules out any other
    parameter. A prefix lists the kinds of member that fit, as in `async,syncify module:function`: `def`, `async`,
    `syncify` or `property`. The prefix `attribute` names an attribute of a class's instances."""
    without: str
    """What happens on an SDK that does not fit."""
    required: bool = False
    """Work that depends on it is refused, instead of running without it."""
    plugin: str = ""
    """The feature applies only where this distribution is installed."""


def _loaders(program: str) -> tuple[str, ...]:
    module, names = LOADERS[program]
    return tuple(f"{module}:{name}" for name in names)


_CONTROLLER = "flyte._internal.controllers.remote._core:Controller"
FEATURES = {
    "storage folder": Feature(
        (
            "flyte.storage._storage:get_protocol",
            "flyte.storage._storage:get_random_local_path",
            "flyte.storage._storage:get(from_path)",
            "flyte.storage:is_remote",
            "flyte.storage:get_underlying_filesystem(path)",
            "flyte.io._file:get_protocol",
            "flyte.io._dir:get_protocol",
            "flyte.io:File.download_sync(local_path)",
            "flyte.models:RawDataPath.get_random_remote_path(file_name)",
            "flyte._context:Context.raw_data",
            "flyte.io.extend:DataFrameTransformerEngine.encode(df,df_type,protocol,format)",
        ),
        "tasks and apps are refused unless the storage is a bucket",
        required=True,
    ),
    "storage in forked processes": Feature(
        ("flyte.syncify:syncify._bg_loop.thread.is_alive",),
        "`from_local_sync` and `Dir.download_sync` may hang in a process that a task forks",
    ),
    "data frame errors": Feature(
        ("flyte.io._dataframe.dataframe:get_credentials_error(uri,protocol)",),
        "the error for a missing data frame may not name it",
    ),
    "unpickling errors": Feature(
        tuple(unpickling.NEEDS.values()), "the error of a notebook's task or app that does not load names no versions"
    ),
    "secret masking": Feature(
        (
            "flyte._initialize:init_in_cluster.aio",
            "flyte._internal.runtime.convert:Error(err)",
            "flyte._internal.runtime.io:upload_error(err)",
        ),
        "tasks with secrets are refused",
        required=True,
    ),
    "reusable environments": Feature(NEEDS, "their tasks fail", required=True),
    "suspension": Feature(SUSPENSION_NEEDS, "tasks with `WINGBEAT_SUSPEND_AFTER` keep their process while they wait"),
    "container task errors": Feature(
        ("flyte._internal.runtime.io:upload_error(err,output_prefix,recoverable)",),
        "a failed container task reports an exit code instead of its error",
    ),
    "PyTorch on one machine": Feature(
        ("flyteplugins.pytorch.task:LaunchConfig(min_nodes,max_nodes,nproc_per_node,rdzv_backend,local_addr)",),
        "PyTorch tasks fail",
        required=True,
        plugin="flyteplugins-pytorch",
    ),
    "training across nodes": Feature(
        (
            "flyteplugins.pytorch.task:elastic_launch",
            *(f"{module}:convert_from_native_to_error" for module in ERROR_CONVERTERS),
        ),
        "PyTorch tasks with several nodes fail on Slurm",
        plugin="flyteplugins-pytorch",
    ),
    "apps acting as their caller": Feature(
        ("flyte._initialize:_initialize_client(auth_type,endpoint,insecure)",),
        "`flyte.init_passthrough()` cannot reach the server",
    ),
    links.FEATURE: Feature(links.NEEDS, "links such as `run.url` in tasks and apps have the server's internal address"),
    "debugger": Feature(
        ("flyte._debug.vscode:download_vscode()!", "flyte._debug.vscode:DOWNLOAD_DIR"), "`flyte run --debug` fails"
    ),
    "forking": Feature(
        (
            f"{PROGRAMS['a0']}:main.main(args,prog_name)",
            "flyte.syncify._api:_BackgroundLoop(name)",
            "flyte.syncify._api:_BackgroundLoop.stop",
        ),
        "every task starts a new interpreter, as with `--mode spawn`",
    ),
    "start detection": Feature(
        ("flyte._internal.runtime.entrypoints:load_and_run_task",),
        "the start of a task is inferred from its threads",
    ),
    "task preloading": Feature(_loaders("a0"), "every task imports its libraries itself"),
    "app preloading": Feature(_loaders("fserve"), "every app replica imports its libraries itself"),
    "plain HTTP without TLS set-up": Feature(
        (
            "flyte.remote._client.auth._session:_resolve_tls_ca_cert(endpoint,insecure)",
            "flyte.remote._client.auth._session:_supports_system_certs()!",
            "flyte.remote._client.auth._session:get_async_session",
        ),
        "tasks start more slowly",
    ),
    "service clients on first use": Feature(
        ("flyte.remote._client.controlplane:ClientSet(session_cfg)!",), "tasks start more slowly"
    ),
    "controller thread on first use": Feature(
        (
            f"{_CONTROLLER}(client_coro)",
            f"{_CONTROLLER}._start(self)!",
            f"{_CONTROLLER}._run_coroutine_in_controller_thread(self,coro)!",
            f"{_CONTROLLER}.watch_for_errors(self)!",
            f"{_CONTROLLER}._finalize_parent_action",
            f"{_CONTROLLER}.stop",
            "flyte._internal.runtime.entrypoints:load_and_run_task",  # Otherwise that thread signals the start.
        ),
        "tasks start more slowly",
    ),
    "type plugins on first use": Feature(
        (
            "flyte.types:_load_custom_type_transformers()!",
            "flyte.types:entry_points",
            *(f"flyte.types:TypeEngine.{name}" for name in ("_REGISTRY", "lazy_import_lock", "guess_python_type")),
            "flyte.io.extend:DataFrameTransformerEngine.DECODERS",
        ),
        "every task imports the libraries of all installed type plugins",
    ),
    "configuration without git": Feature(
        ("flyte.config._reader:_config_path_from_git_root()!",), "tasks start more slowly"
    ),
    "unpacking without tar": Feature(
        ("flyte._code_bundle.bundle:_extract_tar(archive,dest)!",), "tasks start more slowly"
    ),
    "app definition without source lookup": Feature(
        ("flyte.app._app_environment:inspect.getframeinfo",), "apps start more slowly"
    ),
}
FEATURES.update((name, Feature(*row)) for name, row in CLIENT_FEATURES.items())


def problem(feature: str) -> str:
    """Why the installed SDK does not fit `feature`; empty if it does."""
    return unmet(FEATURES[feature].needs)


def installed() -> set[str]:
    """The features that have patched this process. The set is kept on the SDK, because this package can be imported
    under several names."""
    features: set[str] = vars(importlib.import_module("flyte")).setdefault("_wingbeat_installed", set())
    return features
