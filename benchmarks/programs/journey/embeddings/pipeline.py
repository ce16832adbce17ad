"""Embeds texts with the model in the image, and stores the vectors for the app."""

import importlib
import json
import tempfile
from pathlib import Path

import flyte
from flyte.io import File
from image import MODEL, image

REVISION = 1
TEXTS = ["The cat sleeps on the sofa.", "Interest rates rose again.", "Bake the bread for an hour."]

env = flyte.TaskEnvironment(name="pipeline", image=image)


@env.task
async def main(added: str = "json") -> tuple[File, str]:
    from sentence_transformers import SentenceTransformer

    importlib.import_module(added)
    model = SentenceTransformer(MODEL)
    vectors = model.encode(TEXTS)
    path = Path(tempfile.mkdtemp(), "vectors.json")
    path.write_text(json.dumps(dict(zip(TEXTS, vectors.tolist(), strict=True))))
    nearest = int(model.similarity(model.encode(["a tired kitten"]), vectors).argmax())
    return await File.from_local(path), f"{REVISION}: {TEXTS[nearest]}"
