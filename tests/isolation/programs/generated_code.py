"""Runs code with `flyte.sandbox`, and an ordinary container task."""

import flyte
import flyte.extras
import flyte.sandbox

CODE = """
import glob, json, os, socket
import humanize

def read(path):
    try:
        return open(path, errors="replace").read()
    except OSError:
        return ""

processes = "".join(read(path) for name in ("cmdline", "environ") for path in glob.glob(f"/proc/[0-9]*/{name}"))
with socket.socket() as probe:
    network = probe.connect_ex(("127.0.0.1", port)) == 0
seen = json.dumps({
    "humanize": humanize.__version__,
    "data": sorted(os.listdir(data)),
    "processes": [word for word in ("runner.py", "zygote.py", "_WINGBEAT_CREDENTIAL", "_U_EP_") if word in processes],
    "network": network,
})
"""

plain = flyte.extras.ContainerTask(
    "plain", "alpine:3", ["sh", "-c", "python -c 'print(6 * 7)' > /var/outputs/answer"], outputs={"answer": int}
)
plain_env = flyte.TaskEnvironment.from_task("plain", plain)
env = flyte.TaskEnvironment("agent")


@env.task
async def main(data: str, port: int) -> str:
    sandbox = flyte.sandbox.create(
        code=CODE, packages=["humanize==4.9.0"], inputs={"data": str, "port": int}, outputs={"seen": str}
    )
    result = await sandbox.run.aio(data=data, port=port)
    return result[0] if isinstance(result, tuple) else result


@env.task
async def command(port: int) -> str:
    probe = f"socket.socket().connect_ex(('127.0.0.1', {port})) == 0"
    code = f"import humanize, socket; open('/var/outputs/seen', 'w').write(humanize.__version__ + ' ' + str({probe}))"
    sandbox = flyte.sandbox.create(
        command=["python", "-c", code], packages=["humanize==4.9.0"], image_name="own", outputs={"seen": str}
    )
    result = await sandbox.run.aio()
    return result[0] if isinstance(result, tuple) else result
