"""Embed a folder of Markdown pages, one cached task per page. docs/apps/search.md walks through this file."""

import asyncio
import json
import re
from pathlib import Path

import encoder
import flyte
from flyte.io import Dir, File

env = flyte.TaskEnvironment(name="search", image=encoder.image, resources=flyte.Resources(cpu=1))


@env.task(cache="auto", retries=2)
async def fetch(name: str, files: list[str]) -> Dir:
    from huggingface_hub import hf_hub_download

    for file in files:
        hf_hub_download(name, file, local_dir="model")
    print(f"downloaded {name}")
    return await Dir.from_local("model")


@env.task(cache="auto")
async def embed(model: Dir, page: str, text: str) -> File:
    """Embed each paragraph with the page's title. The text is an input, so an edit changes the cache key."""
    encode = encoder.load(await model.download())
    title = text.partition("\n")[0].lstrip("# ")
    prose = re.sub(r"(?ms)^```.*?^```|^#[^\n]*|(?<=\])\([^)]*\)", "", text)  # without code, headings and link targets
    paragraphs = [" ".join(each.split()) for each in prose.split("\n\n") if each.strip()]
    rows = [{"page": page, "text": each, "vector": encode(f"{title}. {each}").tolist()} for each in paragraphs]
    print(f"embedded {page}")
    Path("rows.json").write_text(json.dumps(rows))
    return await File.from_local("rows.json")


@env.task
async def combine(parts: list[File]) -> File:
    import numpy as np

    rows = [row for part in parts for row in json.loads(Path(await part.download()).read_text())]
    if not rows:
        raise ValueError("The folder has no .md file with text.")
    passages = json.dumps([{"page": row["page"], "text": row["text"]} for row in rows]).encode()
    np.savez("index.npz", vectors=np.array([row["vector"] for row in rows], dtype=np.float32), passages=passages)
    return await File.from_local("index.npz")


@env.task
async def main(pages: Dir) -> tuple[Dir, File]:
    """Returns the model and the index, which serve.py takes as parameters."""
    model = await fetch(encoder.MODEL, [encoder.WEIGHTS, encoder.TOKENIZER])
    folder = Path(await pages.download())
    texts = {str(path.relative_to(folder)): path.read_text() for path in sorted(folder.rglob("*.md"))}
    parts = await asyncio.gather(*(embed(model, page, text) for page, text in texts.items()))
    return model, await combine(parts)
