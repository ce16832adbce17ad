"""Turns text into unit vectors. The tasks and the app share this code and its image."""

from pathlib import Path

import flyte

MODEL = "Xenova/all-MiniLM-L6-v2"
WEIGHTS, TOKENIZER = "onnx/model_quantized.onnx", "tokenizer.json"

image = flyte.Image.from_debian_base().with_pip_packages(
    "fastapi", "huggingface_hub", "numpy", "onnxruntime", "tokenizers>=1,<2", "uvicorn"
)


def load(folder: str):
    """Return a function from a text to its vector. The libraries are imported here, so only the image needs them."""
    import numpy as np
    import onnxruntime
    from tokenizers import Tokenizer, Truncation

    tokenizer = Tokenizer.from_file(str(Path(folder, TOKENIZER))).compile()
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1  # The default is every core, whatever the task has requested.
    session = onnxruntime.InferenceSession(Path(folder, WEIGHTS), options)

    def encode(text: str) -> np.ndarray:
        tokens = tokenizer.encode(text, padding=None, truncation=Truncation(256))
        ids = np.array([tokens.ids], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        vector = session.run(None, inputs)[0][0].mean(axis=0)
        return vector / np.linalg.norm(vector)

    return encode
