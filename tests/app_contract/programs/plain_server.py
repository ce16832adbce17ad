"""Needs only the standard library, so that every back end's default image runs it.

MODE is `serial` for one request at a time, or `unloadable` for a server that opens its port before its code fails.
It exits at once in the mode `crashing`, or if nothing listens at the address DATABASE. `hanging` never listens.
`greedy` takes more memory than it has requested, and `slow` needs four seconds to start.
"""

import base64
import contextlib
import hashlib
import http.server
import json
import os
import pathlib
import signal
import socket
import sys
import threading
import time
import urllib.parse
import uuid

REPLICA, MODE = uuid.uuid4().hex, os.environ.get("MODE", "")
in_flight, most_in_flight, background = set(), 0, []


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        route = getattr(self, f"get_{url.path[1:]}", lambda **_: self.reply(404))
        route(**{name: float(value) for name, value in urllib.parse.parse_qsl(url.query)})

    def do_OPTIONS(self):
        self.reply()

    def reply(self, status=200):
        answer = {"replica": REPLICA, "version": int(os.environ["VERSION"]), "most_in_flight": most_in_flight}
        answer |= {"secret": os.environ.get("SECRET"), "job": os.environ.get("SLURM_JOB_ID")}
        answer["models"] = {file.name: file.read_text() for file in pathlib.Path("/models").glob("*.txt")}
        body = json.dumps(answer | {"headers": {name.lower(): value for name, value in self.headers.items()}}).encode()
        with contextlib.suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Access-Control-Allow-Origin", "https://page.example.org")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def get_who(self, seconds=0, status=200):
        global most_in_flight
        in_flight.add(self)
        most_in_flight = max(most_in_flight, len(in_flight))
        time.sleep(seconds)
        in_flight.remove(self)
        self.reply(int(status))

    def get_signal(self, number):
        self.reply()
        threading.Timer(0.5, os.kill, (os.getpid(), int(number))).start()

    def get_crash(self):
        print("crashing", flush=True)
        os._exit(1)

    def get_background(self, seconds):
        """Work that begins with SIGTERM, so that the test does not race the scale-down."""
        background.append(seconds)
        self.reply(202)

    def get_socket(self):
        """A WebSocket that answers each frame of one byte with the replica's name."""
        key = self.headers["sec-websocket-key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        accept = base64.b64encode(hashlib.sha1(key.encode()).digest())
        self.wfile.write(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n")
        self.wfile.write(b"Sec-WebSocket-Accept: %s\r\n\r\n" % accept)
        while self.rfile.read(7)[:1] == b"\x81":
            self.wfile.write(b"\x81\x20" + REPLICA.encode())

    def log_message(self, *_):
        pass


def shut_down(*_):
    for seconds in background:
        print("finishing background work", flush=True)
        time.sleep(seconds)
        print("background work is done", flush=True)
    os._exit(0)


signal.signal(signal.SIGTERM, shut_down)
if MODE == "crashing":
    sys.exit("it cannot start")
if MODE == "slow":
    time.sleep(4)
if MODE == "greedy":
    ballast = b"x" * 2**30
while MODE == "hanging":
    time.sleep(1)
if database := os.environ.get("DATABASE"):
    socket.create_connection(tuple(database.split(":")), 5).close()
server = (http.server.HTTPServer if MODE == "serial" else http.server.ThreadingHTTPServer)(("", 8080), Handler, False)
server.request_queue_size = 1024
server.server_bind()
server.server_activate()
print("listening", flush=True)
if MODE == "unloadable":
    time.sleep(5)
    sys.exit("the workers cannot load")
server.serve_forever()
