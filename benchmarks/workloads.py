"""What each task of a fan-out does. Ours and the peers' programs import it as the module `workload`."""

from __future__ import annotations

from pathlib import Path

_SKLEARN = "import numpy as np\nimport pandas as pd\nfrom sklearn.linear_model import LinearRegression"
WORKLOADS = {
    "empty": ("", "pass"),
    "imports": (_SKLEARN, "pass"),
    "fit": (_SKLEARN, "LinearRegression().fit(pd.DataFrame({'x': np.arange(50)}), np.arange(50) * i)"),
    "polars": ("import polars as pl", "pl.DataFrame({'x': range(50)}).sum()"),
    "pyarrow": ("import pyarrow.compute as pc", "pc.sum(pc.random(50))"),
    "torch": ("import torch", "torch.nn.Linear(8, 1)(torch.ones(50, 8))"),
}
"""The imports at the top of the file, and the body of the task."""


def write(home: Path, imports: str, body: str) -> Path:
    """Returns a new folder below `home` with that module."""
    folder = home / f"workload-{len(list(home.glob('workload-*')))}"
    folder.mkdir()
    (folder / "workload.py").write_text(f"{imports}\n\n\ndef work(i):\n    {body}\n    return i\n")
    return folder
