"""Runs in the guest, as root: executes the scripts that arrive on a virtio port, one line of JSON for each."""

import json
import subprocess
import tempfile

with open("/dev/virtio-ports/agent", "r+b", buffering=0) as port, open(port.fileno(), "wb", closefd=False) as responses:
    for line in port:
        request = json.loads(line)
        # Not a pipe, which a background process would keep open.
        with tempfile.TemporaryFile() as output:
            command = ["timeout", str(request["seconds"]), "bash", "-ec", request["script"]]
            code = subprocess.call(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            output.seek(0)
            response = {"code": code, "output": output.read().decode(errors="replace")}
        responses.write(json.dumps(response).encode() + b"\n")
        responses.flush()
