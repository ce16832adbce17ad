"""An image whose commands store files below `~`, for a task and an app."""

import os
from pathlib import Path

import flyte
from flyte.app import AppEnvironment

MODEL = "~/.cache/huggingface/hub/models--birds--song"
image = (
    flyte.Image.from_debian_base()
    .with_pip_packages("huggingface-hub")
    .with_commands(
        [
            "mkdir -p ~/data && echo swift > ~/data/words.txt && env > ~/data/env && cat $CURL_CA_BUNDLE > ~/data/ca",
            f"mkdir -p {MODEL}/refs {MODEL}/snapshots/abc && printf abc > {MODEL}/refs/main",
            f"head -c 2000000 /dev/zero > {MODEL}/snapshots/abc/weights.bin",
        ]
    )
    .with_env_vars({"HF_HUB_OFFLINE": "1", "WORDS": "/root/data/words.txt"})
)
env = flyte.TaskEnvironment("stored", image=image)
app = AppEnvironment(
    name="stored",
    image=image,
    command=["sh", "-c", "exec python -m http.server 8080 --directory ~/data"],
    port=8080,
    requires_auth=False,
)


@env.task
async def main() -> dict[str, str]:
    from huggingface_hub import hf_hub_download

    home = Path.home()
    (home / "report.txt").write_text("written")
    return {
        "words": (home / "data/words.txt").read_text() + Path(os.environ["WORDS"]).read_text(),
        "model": str(Path(hf_hub_download("birds/song", "weights.bin")).stat().st_size),
        "own": "".join(path.read_text() for path in home.glob("own.txt")),
        "env": (home / "data/env").read_text(),
        "ca": (home / "data/ca").read_text(),
    }
