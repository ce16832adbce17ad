"""Needs only the standard library. SIGTERM ends it at once, with its open requests."""

import http.server
import json
import os
import time
import urllib.parse
import urllib.request
import uuid

REPLICA = uuid.uuid4().hex
waiting = set()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        if "seconds" in query:
            waiting.add(self)
            time.sleep(float(query["seconds"]))
            waiting.remove(self)
        if "call" in query:
            endpoint = os.environ["INTERNAL_APP_ENDPOINT_PATTERN"].format(app_fqdn=query["call"])
            body = urllib.request.urlopen(f"{endpoint}/who").read()
        else:
            app = [os.environ["FLYTE_INTERNAL_EXECUTION_PROJECT"], json.loads(os.environ["APP"])["name"]]
            body = json.dumps({"replica": REPLICA, "app": app, "waiting": len(waiting)}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
