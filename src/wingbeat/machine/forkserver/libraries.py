"""What is known about libraries beyond what a trial import shows, and what they need around a fork."""

from __future__ import annotations

import contextlib
import os
import random
import sys
import warnings
import weakref
from collections.abc import Iterator
from typing import Any

from ...sdk.modules import DATA_FRAME_HANDLERS

FORK_SAFE = frozenset(
    {"numpy", "scipy", "pandas", "pyarrow", "sklearn", "joblib", "torch", "xgboost", "lightgbm", "statsmodels"}
    | {"matplotlib", "seaborn", "PIL", "networkx", "sympy", "xarray", "transformers", "sentence_transformers"}
    | {"datasets", "onnxruntime", "duckdb", "boto3", "mlflow", "langchain"}
)
"""By import name. Each has a case in tests/machine/programs/libraries.py. What they import is preloaded with them."""
TESTED = FORK_SAFE | {"botocore", "huggingface_hub", "langchain_core", "langgraph", "langsmith"}
"""With the parts of them that are separate packages."""
NEVER = frozenset(("tensorflow", "jax", "grpc", "cupy", "mpi4py", "polars", "gevent", "eventlet"))
"""Not even as a dependency: they do not support forking, whether or not a trial import shows it."""
PRIVATE_VARIABLES = frozenset({"_MLFLOW_TELEMETRY_SESSION_ID", "_RJEM_MALLOC_CONF", "_WINGBEAT_LAUNCH"})
"""MLflow, Polars and the replay hooks change these for themselves, and no preloaded import reads them."""
_WITHOUT_THREADS = {"JE_ARROW_MALLOC_CONF": "background_thread:false", "ORT_DISABLE_TELEMETRY": "1"}
_unseeded: weakref.WeakSet[random.Random] = weakref.WeakSet()
ON_FIRST_USE = {
    "pyarrow.pandas_compat": ("pyarrow.lib", "pandas.core"),
    "pyarrow.vendored.version": ("pyarrow.lib", "pandas.core"),
    "pyarrow.parquet": ("pyarrow.lib", "pandas.core"),
    "narwhals._pandas_like.namespace": ("narwhals", "pandas.core"),
    "narwhals._interchange.dataframe": ("narwhals", "pandas.core"),
    "narwhals.stable.v2._namespace": ("narwhals.stable.v2", "pandas.core"),
    DATA_FRAME_HANDLERS: ("pyarrow.lib", "pandas.core"),
}
"""Imported by the first use of a DataFrame, and read no settings. Each is preloaded if the modules beside it are."""


def is_sdk(module: str) -> bool:
    """These use the state of a run, so each attempt imports what the base zygote has not."""
    return module.partition(".")[0] in ("flyte", "flyteplugins", "flyteidl2", "wingbeat", "wingbeat_client")


def obstacle(packages: set[str]) -> str:
    """Why no zygote may import these packages; empty if a trial decides."""
    return f"{min(packages & NEVER)} is not fork-safe" if packages & NEVER else ""


def import_variables() -> dict[str, str]:
    """Set during a zygote's imports only: Arrow's allocator and ONNX Runtime's telemetry would start threads."""
    return {name: value for name, value in _WITHOUT_THREADS.items() if name not in os.environ}


@contextlib.contextmanager
def tracking_generators() -> Iterator[None]:
    """Have `reseed` renew each `random.Random` that is created without a seed meanwhile."""
    kind: Any = random.Random
    original = kind.seed

    def seed(self: random.Random, a: object = None, version: int = 2) -> None:
        with contextlib.suppress(TypeError):  # an unhashable subclass
            (_unseeded.add if a is None else _unseeded.discard)(self)
        original(self, a, version)

    kind.seed = seed
    try:
        yield
    finally:
        kind.seed = original


def stop_thread_pools() -> None:
    """OpenBLAS, for one, stops its threads at a fork and restarts them on demand."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # Python 3.12 warns of a fork with threads.
        if (pid := os.fork()) == 0:
            os._exit(0)
    os.waitpid(pid, 0)


def cuda_initialized() -> bool:
    with contextlib.suppress(KeyError, AttributeError):  # not imported, or not completely
        return bool(vars(sys.modules["torch"])["cuda"].is_initialized())
    return False


def reseed() -> None:
    """In the child. Generators that were seeded at import would give every task the same numbers."""
    modules = sys.modules
    if "numpy.random" in modules:
        modules["numpy.random"].seed()
    if "torch" in modules:
        modules["torch"].default_generator.seed()  # torch.seed() would also queue a call for CUDA
    if "sympy.core.random" in modules:
        modules["sympy.core.random"].seed()
    if "onnxruntime" in modules:
        modules["onnxruntime"].set_seed(random.SystemRandom().getrandbits(31))
    for name in ("multiprocessing.process", "multiprocess.process"):
        if name in modules:
            modules[name].current_process().authkey = os.urandom(32)
    for generator in _unseeded:
        generator.seed()
