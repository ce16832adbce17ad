"""Differential test: the same task, forked and in a fresh interpreter, shows and leaves the same."""

import re
import shutil
from pathlib import Path

from machine_support import a0, ended, pack

from wingbeat.storage import COPYING_SCRIPT

PROGRAM = Path(__file__).with_name("programs") / "ordinary.py"
PLAIN = (
    "state",
    "text",
    "unclosed_file",
    "reconfigured",
    "finalizer",
    "c_streams",
    "exit_order",
    "pools",
    "crash",
)
CASES = {name: (name, {}) for name in PLAIN} | {
    "followed": (
        "state",
        {
            "TZ": "JST-9",
            "LC_ALL": "C.utf8",
            "PYTHONIOENCODING": "latin-1:replace",
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONPATH": "lib:/nowhere",
        },
    ),
    "ascii": ("state", {"LC_ALL": "C"}),
}
NOISE = re.compile("Flyte runtime (started|completed)|use of fork|os.fork")


async def observe(folders, bundle, mode):
    """Run every case, then clean up so that the other mode runs with the same names and paths."""
    seen, fresh = {}, []
    async with folders.running(mode=mode, adapter=str(COPYING_SCRIPT)) as machine:
        for token, (task, env) in CASES.items():
            await machine.launch(a0(folders, bundle, token, task, module="ordinary", **env))
        for token in CASES:
            status = await ended(machine, token, 100)
            seen[token] = {
                "exit": (status.exit_code, status.signal),
                "log": [line for line in folders.output(token) if not NOISE.search(line)],
                "files": {path.name: path.read_bytes() for path in (folders.state / token / "work").glob("*.out")},
                "outputs": {path.name: path.read_bytes() for path in (bundle.parent / "out" / token).iterdir()},
            }
            fresh += [token for _, line in folders.log(token) if "fresh interpreter" in line]
    for folder in (folders.state, folders.logs, bundle.parent / "out"):
        shutil.rmtree(folder)
    return seen, fresh


async def test_forked_and_fresh_tasks_are_indistinguishable(folders, tmp_path):
    bundle = pack(tmp_path, {"ordinary.py": PROGRAM.read_text()})
    forked, not_forked = await observe(folders, bundle, "zygote")
    fresh, _ = await observe(folders, bundle, "spawn")
    for token in CASES:
        assert forked[token] == fresh[token], token
        assert "error.pb" not in forked[token]["outputs"], token
    assert not_forked == ["ascii"]
    assert forked["text"]["log"][0] == "5 größe.out"
    assert forked["unclosed_file"]["files"] == {"plain.out": b"loss,0.25\n"}
    assert forked["c_streams"]["files"] == {"c.out": b"written by C\n"}
    assert forked["c_streams"]["log"] == ["said by C", "bytes", "last"]
    assert forked["finalizer"]["log"] == ["finalized"]
    assert (forked["exit_order"]["log"], forked["exit_order"]["files"]) == (["thread", "atexit"], {})
