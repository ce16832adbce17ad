"""Finds the stored text that is nearest to a query."""

import json
from collections.abc import Callable
from pathlib import Path

from image import MODEL


def load(path: str) -> Callable[[str], str]:
    from sentence_transformers import SentenceTransformer

    model = SentenceTransformer(MODEL)
    vectors = json.loads(Path(path).read_text())

    def nearest(query: str) -> str:
        return list(vectors)[int(model.similarity(model.encode([query]), list(vectors.values())).argmax())]

    return nearest
