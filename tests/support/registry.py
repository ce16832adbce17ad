"""`registry.py FOLDER PORT`: a read-only OCI registry on loopback. Standard library only, so that any host can run it.

FOLDER has each blob under its digest, and each manifest under its image's name. Requests are listed in the file
`requests` of the working folder, and wait while it has a file `hold`.
"""

import hashlib
import http.server
import shutil
import sys
import time
from pathlib import Path


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with Path("requests").open("a") as log:
            print(self.command, self.path, file=log)
        while Path("hold").exists():
            time.sleep(0.05)
        name, kind, reference = [*self.path.split("/")[2:], "", ""][:3]
        file = Path(sys.argv[1], reference if kind == "blobs" else name)
        self.send_response(200 if file.exists() else 404)
        self.send_header("Content-Length", str(file.stat().st_size if file.is_file() else 0))
        if kind == "manifests" and file.is_file():
            self.send_header("Content-Type", "application/vnd.oci.image.manifest.v1+json")
            self.send_header("Docker-Content-Digest", f"sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}")
        self.end_headers()
        if self.command == "GET" and file.is_file():
            with file.open("rb") as content:
                shutil.copyfileobj(content, self.wfile)

    do_HEAD = do_GET

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    with http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler) as server:
        print(server.server_port, flush=True)
        server.serve_forever()
