"""Installs the libraries of the preloading tests into a cached virtual environment, and prints its interpreter.

Arguments are further packages. Polars is not among the defaults: XGBoost and statsmodels import it if it is installed,
and are then not preloaded.
"""

from __future__ import annotations

import sys
from importlib.metadata import version
from pathlib import Path

from tool_cache import NOT_RUN, CannotBuild, virtual_environment

PACKAGES = (
    *("numpy", "scipy", "pandas", "pyarrow", "scikit-learn", "joblib", "torch", "xgboost", "lightgbm", "statsmodels"),
    *("matplotlib", "seaborn", "pillow", "networkx", "sympy", "xarray", "transformers", "sentence-transformers"),
    *("datasets", "onnxruntime", "duckdb", "boto3", "mlflow", "langchain", "faker"),
)


def interpreter(*more: str) -> Path:
    """Raises CannotBuild."""
    return virtual_environment("libraries", [f"flyte=={version('flyte')}", *PACKAGES, *more]) / "bin/python"


if __name__ == "__main__":
    try:
        print(interpreter(*sys.argv[1:]))
    except CannotBuild as error:
        print(error, file=sys.stderr)
        sys.exit(NOT_RUN)
