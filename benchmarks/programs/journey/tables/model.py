"""Names the species of a flower from its four measurements."""

import pickle
from collections.abc import Callable
from pathlib import Path


def load(path: str) -> Callable[[str], str]:
    model = pickle.loads(Path(path).read_bytes())
    return lambda query: str(model.predict([[float(value) for value in query.split(",")]])[0])
