"""The table of SDK internals that each feature needs, and the probe that checks the installed SDK against it."""

from __future__ import annotations

import importlib
from typing import NamedTuple

from . import worker
from .worker import resolve as resolve

from .client.internals import FEATURES as CLIENT_FEATURES


class Feature(NamedTuple):
    needs: tuple[str, ...]
    """Each is `module:attribute`, optionally with the parameters that we pass by name, as in `module:function(a,b)`.
    Alternatives are separated by `|`."""
    without: str
    """What happens on an SDK that does not fit."""
    required: bool = False
    """Work that depends on it is refused, instead of running without it."""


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
            "flyte.models:RawDataPath.get_random_remote_path(file_name)",
            "flyte._context:Context.raw_data",
            "flyte.io.extend:DataFrameTransformerEngine.encode(df,df_type,protocol,format)",
        ),
        "tasks and apps are refused unless the storage is a bucket",
        required=True,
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
    "reusable environments": Feature(worker.NEEDS, "their tasks fail", required=True),
}
FEATURES.update((name, Feature(*row)) for name, row in CLIENT_FEATURES.items())


def problem(feature: str) -> str:
    """Why the installed SDK does not fit `feature`; empty if it does."""
    return worker.unmet(FEATURES[feature].needs)


def installed() -> set[str]:
    """The features that have patched this process. The set is kept on the SDK, because this package can be imported
    under several names."""
    features: set[str] = vars(importlib.import_module("flyte")).setdefault("_wingbeat_installed", set())
    return features
