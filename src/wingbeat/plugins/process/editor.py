"""The launch of a debug session, in which the SDK runs an editor before the task."""

from __future__ import annotations

import asyncio
import os
import shutil
from pathlib import Path

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.execution.debugging import EDITOR_VARIABLE, debug_variable, editor_password
from wingbeat.machine import LaunchSpec
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk.runtime.editor import ADDRESS_VARIABLE, HOW_TO_INSTALL, PASSWORD_VARIABLE, PATH_VARIABLE, PROGRAM

POLL_SECONDS = 0.5


def wants_editor(context: TaskExecutionContext) -> bool:
    """Children inherit the variable, but the SDK starts the editor only in a run's first action."""
    if context.id.action != "a0":
        return False
    own = {pair.key: pair.value for pair in pod_of(context.template).container.env}
    return bool(debug_variable({**own, **context.environment}, [EDITOR_VARIABLE]))


def with_editor(spec: LaunchSpec, key: bytes, port: int, *, in_container: bool) -> LaunchSpec:
    """Raises PermanentPluginError."""
    folders = [str(Path(spec.interpreter).parent), *spec.command_folders, spec.env.get("PATH", ""), *os.get_exec_path()]
    found = "" if in_container else shutil.which(PROGRAM, path=os.pathsep.join(filter(None, folders)))
    if found is None:
        raise PermanentPluginError(
            "DebugUnsupported",
            f"debugging needs {PROGRAM}, which is not on the server's PATH. {HOW_TO_INSTALL} and restart the server, "
            "or debug in your own terminal by starting the run with --tracked",
        )
    return msgspec.structs.replace(
        spec,
        env={**spec.env, ADDRESS_VARIABLE: f"127.0.0.1:{port}", PATH_VARIABLE: found},
        secret_env={**spec.secret_env, PASSWORD_VARIABLE: editor_password(key, spec.action.run_id)},
        masked=(*spec.masked, PASSWORD_VARIABLE),
        ports={} if in_container else {port: port},  # Out of a sandbox's network.
        private_ports=not in_container,
    )


async def responds(port: int) -> bool:
    try:
        async with asyncio.timeout(2):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            try:
                writer.write(b"GET /healthz HTTP/1.0\r\n\r\n")
                return b" 200 " in await reader.readline()
            finally:
                writer.close()
    except OSError:
        return False
