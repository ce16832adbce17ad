"""Tasks and apps that put terminal codes wherever text goes."""

import http.server
import os
from urllib.parse import unquote

import flyte
import flyte.app
from terminal_codes import CODES

env = flyte.TaskEnvironment("hostile")


@env.task(short_name=CODES)
async def child(text: str) -> None:
    print(text)
    for character in text:
        print(character, end="", flush=True)
    raise ValueError(text)


@env.task(triggers=flyte.Trigger("hourly", flyte.Cron("0 * * * *"), description=CODES))
async def main() -> None:
    with flyte.group(CODES):
        await child(CODES)


class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        for character in unquote(self.path) + "\n":
            print(character, end="", flush=True)
        self.send_response(200)
        self.end_headers()


PORT = int(os.environ.get("ECHO_PORT", "8080"))
echo = flyte.app.AppEnvironment("echo", port=PORT, requires_auth=False, scaling=flyte.app.Scaling(replicas=(1, 1)))
crash = flyte.app.AppEnvironment("crash", port=PORT + 1, requires_auth=False, description=CODES)


@echo.server
def serve() -> None:
    http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Echo).serve_forever()


@crash.server
def fail() -> None:
    print(CODES, flush=True)
    os._exit(3)
