"""Puts the editor of `flyte run --debug` behind a password. The SDK would serve it to the whole network without one.

Pods get this file through `bundle.py`, as `python -c PROGRAM a0 ...`.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import sys
import tempfile
from importlib import import_module
from pathlib import Path
from typing import Any

from .output_masking import install as mask_output

ADDRESS_VARIABLE, PASSWORD_VARIABLE = "_WINGBEAT_EDITOR_ADDRESS", "_WINGBEAT_EDITOR_PASSWORD"
PATH_VARIABLE = "_WINGBEAT_EDITOR_PATH"
PROGRAM = "code-server"
HOW_TO_INSTALL = "Install it (conda install -c conda-forge code-server)"


def install() -> None:
    """Does nothing unless this launch is a debug session. On an SDK that does not fit, it raises."""
    if PASSWORD_VARIABLE not in os.environ:
        return
    address, password = os.environ[ADDRESS_VARIABLE], os.environ.pop(PASSWORD_VARIABLE)
    vscode: Any = import_module("flyte._debug.vscode")
    download = vscode.download_vscode

    async def download_vscode() -> None:
        if found := os.environ.get(PATH_VARIABLE):  # Its folder may also have the `node` that it needs.
            folders = (Path(sys.executable).parent, Path(found).parent, os.environ["PATH"])
            os.environ["PATH"] = os.pathsep.join(map(str, folders))
        if shutil.which(PROGRAM):  # The SDK then downloads extensions to a folder that it has not created.
            vscode.DOWNLOAD_DIR.mkdir(exist_ok=True)
        try:
            await download()
        except Exception as error:
            if not shutil.which(PROGRAM):
                sys.exit(
                    f"wingbeat: {PROGRAM} is not on the task's PATH, and the download failed: {error}. "
                    f"{HOW_TO_INSTALL} in the task's image or, for a sandbox, in a folder named by --share."
                )
            print(f"wingbeat: the editor starts without its Python extensions: {error}", file=sys.stderr)
        _override_options(address, password)

    vscode.download_vscode = download_vscode
    os.environ["_F_E_VS"] = "1"


def _override_options(address: str, password: str) -> None:
    """With a script of the same name, first on PATH. The last occurrence of an option counts. Only an editor on the
    loopback interface of a pod has an empty password."""
    folder = Path(tempfile.mkdtemp())
    (config := folder / "config.yaml").write_text(json.dumps({"hashed-password": password}))
    options = ["--auth", "password" if password else "none", "--bind-addr", address, "--config", str(config)]
    options += ["--session-socket", str(folder / "socket"), "--disable-telemetry", "--disable-update-check"]
    options.append("--ignore-last-opened")  # Or it opens the folder of an earlier session with the same home.
    (script := folder / PROGRAM).write_text(
        "#!/bin/sh\nunset PORT PASSWORD HASHED_PASSWORD CODE_SERVER_HOST CODE_SERVER_COOKIE_SUFFIX\n"
        f"PATH={shlex.quote(os.environ['PATH'])}\n"
        f'exec {PROGRAM} "$@" {shlex.join(options)}\n'
    )
    script.chmod(0o700)
    os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"
    if shutil.which(PROGRAM) != str(script):
        sys.exit(f"wingbeat: the debugger cannot run a script in {folder.parent}; set TMPDIR to another folder")


if __name__ == "__main__":
    mask_output()
    install()
    del sys.argv[0]
    import_module("flyte._bin.runtime").main()
