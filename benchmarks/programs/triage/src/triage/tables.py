from pathlib import Path

import duckdb
import pandas as pd

from triage.text import normalize

HERE = Path(__file__).parent


def read_exports() -> pd.DataFrame:
    return pd.concat([pd.read_csv(path) for path in sorted((HERE / "data").glob("*.csv"))], ignore_index=True)


def usable(raw: pd.DataFrame) -> pd.DataFrame:
    tickets = duckdb.sql((HERE / "clean.sql").read_text()).df()
    return tickets.assign(text=tickets.text.map(normalize))
