"""Tasks and an app that use packages of the server's Python, or of their image, and report their SDK."""

import datetime as dt
import os
import shutil
import sys

import flyte
import flyte.app

prebuilt = flyte.TaskEnvironment("prebuilt", image=flyte.Image.from_base("example.com/prebuilt:1"))
env = flyte.TaskEnvironment("earlier", depends_on=[prebuilt])
FIRST = dt.datetime.fromisoformat(os.environ.get("FIRST", "2100-01-01T00:00:00+00:00"))
shop = flyte.app.AppEnvironment("shop", image=flyte.Image.from_base("example.com/prebuilt:1"), requires_auth=False)


def versions() -> str:
    import pandas as pd

    return f"{flyte.version()} {pd.Series([1, 2]).sum()} {bool(shutil.which('streamlit'))}"


@prebuilt.task
async def child() -> str:
    return versions()


@env.task(triggers=flyte.Trigger(name="minutely", automation=flyte.FixedRate(1, start_time=FIRST)))
async def main() -> list[str]:
    return [versions(), await child()]


@shop.server
def serve() -> None:
    from http.server import BaseHTTPRequestHandler, HTTPServer

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(versions().encode())

    HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    print(flyte.with_runcontext(interactive_mode=True).run(child).url)
