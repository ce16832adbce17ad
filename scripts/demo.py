"""`make demo`: start Wingbeat, run a real workflow, serve a web app, show where to look.

Everything it makes is in `.demo/` and goes with it. With CI=1 or DEMO_KEEP=0 the server is stopped at the end.
"""

from __future__ import annotations

import json
import os
import pathlib
import re
import subprocess
import sys
import time
import urllib.request
from typing import Any

ROOT = pathlib.Path(__file__).parent.parent
DATA = ROOT / ".demo"
BIN = pathlib.Path(sys.executable).parent
KEEP = os.environ.get("DEMO_KEEP", "0" if os.environ.get("CI") else "1") != "0"
# In a file, the client would write its colours as codes.
PLAIN = {} if sys.stdout.isatty() else {"COLUMNS": "150", "TERM": "dumb"}
ENV = {**os.environ, **PLAIN, "DO_NOT_TRACK": "1"}
WINGBEAT = str(BIN / "wingbeat")
FLYTE = [str(BIN / "flyte"), "--config", str(DATA / "flyte.yaml")]
CLIENT_HOME = DATA / "client"
"""The flyte client remembers for a day what it has uploaded to an endpoint. A demo of another checkout may have had the
same endpoint with another data folder, so the demo's client has a memory of its own, which goes with the folder."""


def title(text: str) -> None:
    print(f"\n\033[1m== {text}\033[0m" if sys.stdout.isatty() else f"\n== {text}", flush=True)


def show(*command: str) -> None:
    """Run a command as a user would, showing it first; a failure ends the demo with its exit code."""
    words = [str(pathlib.Path(w).relative_to(ROOT)) if w.startswith(str(ROOT)) else w for w in command]
    print(f"$ {' '.join(words)}", flush=True)
    env = ENV
    if command[0] == FLYTE[0] or command[1] == "run":
        CLIENT_HOME.mkdir(parents=True, exist_ok=True)
        # The client tells of each app that it deploys as a warning, and then once more.
        env = {"LOG_LEVEL": "error", **ENV, "HOME": str(CLIENT_HOME)}
    code = subprocess.run(command, cwd=ROOT, env=env).returncode
    if code != 0:
        print(f"demo: that ended with exit code {code}; the server's log is {DATA / 'server.log'}", file=sys.stderr)
        stop()
        raise SystemExit(code)


def stop() -> None:
    subprocess.run([WINGBEAT, "stop", "--data-dir", str(DATA)], cwd=ROOT, env=ENV)


def served(name: str) -> dict[str, Any]:
    """What Wingbeat tells of an app."""
    command = [WINGBEAT, "apps", "--data-dir", str(DATA), "--output", "json"]
    listed = json.loads(subprocess.run(command, cwd=ROOT, env=ENV, capture_output=True, check=True).stdout)
    return next(app for app in listed if app["app"]["name"] == name)


def main() -> None:
    begin = time.monotonic()
    title("Start Wingbeat in the background: no Docker, no Kubernetes, no account")
    show(WINGBEAT, "up", "--detach", "--data-dir", str(DATA))
    config = (DATA / "flyte.yaml").read_text()
    endpoint = re.search(r"endpoint: *(\S+)", config).group(1)  # type: ignore[union-attr]

    title("Run a workflow: files side by side, a data frame, a step that fails once on purpose, a report")
    run = f"demo{int(time.time()) % 10**8}"
    show(WINGBEAT, "run", "--data-dir", str(DATA), "--name", run, "examples/bookshelf.py", "main", "--texts", "4")

    title("Serve a web app: it sleeps when nobody asks, and wakes with the next request")
    show(*FLYTE, "serve", "examples/greeter.py", "env")
    app = served("greeter")
    with urllib.request.urlopen(f"{app['url']}/greet/ada", timeout=60) as answer:
        print(f"$ curl {app['url']}/greet/ada\n{answer.read().decode()}")

    title(f"Done in {time.monotonic() - begin:.0f} s" + (". Now yours" if KEEP else ""))
    rows = [
        ("look inside", f"{endpoint}/v2/domain/development/project/default/runs/{run}"),
        ("the app", app["browser_url"]),
        ("run a file", ".venv/bin/wingbeat run --data-dir .demo examples/hello.py main --n 3"),
        ("its timeline", f".venv/bin/wingbeat why --data-dir .demo {run}"),
        ("all apps", ".venv/bin/wingbeat apps --data-dir .demo"),
        ("how it is", ".venv/bin/wingbeat status --data-dir .demo"),
        ("stop", ".venv/bin/wingbeat stop --data-dir .demo"),
    ]
    for name, value in rows if KEEP else []:
        print(f"  {name:<12} {value}")
    if not KEEP:
        print("  (CI or DEMO_KEEP=0: nothing is left running)", flush=True)
        stop()


if __name__ == "__main__":
    main()
