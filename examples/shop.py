"""Two apps that need no packages: a shop that requires a login, and a private price list that the shop calls."""

import json
import os
import signal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

from flyte.app import AppEnvironment

prices = AppEnvironment(name="prices", env_vars={"WINGBEAT_PRIVATE": "1"})
shop = AppEnvironment(name="shop", depends_on=[prices])


class Prices(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        respond(self, {"tea": 3, "cake": 5})


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            with urlopen(prices.endpoint, timeout=120) as response:
                found = json.load(response)
        except OSError as error:
            respond(self, {"error": f"prices is not available: {error}"}, 503)
        else:
            respond(self, {"customer": self.headers["X-Flyte-User"], "prices": found})


def respond(handler: BaseHTTPRequestHandler, content: object, status: int = 200) -> None:
    body = f"{json.dumps(content)}\n".encode()
    handler.send_response(status)
    handler.send_header("Content-Type", "application/json")
    handler.send_header("Content-Length", str(len(body)))
    handler.end_headers()
    handler.wfile.write(body)


@prices.on_startup
@shop.on_startup
def exit_on_sigterm() -> None:
    """A container's first process ignores SIGTERM by default. Servers such as uvicorn set their own handler."""
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


@prices.server
def serve_prices() -> None:
    ThreadingHTTPServer(("", 8080), Prices).serve_forever()


@shop.server
def serve_shop() -> None:
    ThreadingHTTPServer(("", 8080), Shop).serve_forever()
