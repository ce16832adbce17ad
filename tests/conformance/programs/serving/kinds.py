"""Apps of each kind that the SDK has, the first one depending on all others."""

from __future__ import annotations

import asyncio
import http.server
import os
import signal
import socket
import urllib.request
from concurrent import futures

import fastapi
import flyte
from flyte.app import AppEnvironment, Port, Scaling
from flyte.app.extras import FastAPIAppEnvironment
from parts import room, words

# A server function of one's own, with hooks around it.

hooks = AppEnvironment(name="hooks", requires_auth=False)


@hooks.on_startup
def open_the_door():
    words.door = "open"


@hooks.server
async def serve():
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        body = f"the door is {words.door}".encode()
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        writer.close()

    end = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, end.set)
    async with await asyncio.start_server(answer, "0.0.0.0", 8080):
        await end.wait()


@hooks.on_shutdown
async def close_the_door():
    print("closes the door", flush=True)


# A plain Python server, in a thread of the SDK's.

plain = AppEnvironment(name="plain", requires_auth=False, scaling=Scaling(replicas=(2, 2)))


@plain.server
def forever():
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f"process {socket.gethostname()}-{os.getpid()}".encode())

    http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()


# FastAPI: sync, async, a WebSocket room, and what calls others.

api = fastapi.FastAPI()
api.add_api_websocket_route("/room", room.enter)
fast = FastAPIAppEnvironment(name="fast", app=api, requires_auth=False)
tasks = flyte.TaskEnvironment(name="of_apps", depends_on=[plain])


@api.get("/sync")
def sync(who: str):
    return {"hello": who, "from": words.greeting()}


@api.get("/async")
async def coroutine():
    await asyncio.sleep(0)
    return {"hello": "async"}


@api.get("/neighbour")
def neighbour():
    with urllib.request.urlopen(plain.endpoint, timeout=30) as answer:
        return {"neighbour": answer.read().decode(), "at": plain.endpoint}


@tasks.task
def double(n: int) -> int:
    return n * 2


@api.get("/run")
async def start_run(n: int):
    run = await flyte.run.aio(double, n=n)
    await run.wait.aio()
    return {"run": run.name, "outputs": (await run.outputs.aio())[0]}


@tasks.task
def visit() -> str:
    with urllib.request.urlopen(plain.endpoint, timeout=30) as answer:
        return answer.read().decode()


# gRPC.

calls = AppEnvironment(name="calls", requires_auth=False, port=Port(port=50051, name="h2c"))


@calls.server
def listen():
    import grpc

    def shout(request: bytes, context: grpc.ServicerContext) -> bytes:
        context.set_trailing_metadata((("mood", "loud"),))
        return request.upper()

    server = grpc.server(futures.ThreadPoolExecutor(2))
    handler = grpc.method_handlers_generic_handler("Echo", {"Shout": grpc.unary_unary_rpc_method_handler(shout)})
    server.add_generic_rpc_handlers((handler,))
    server.add_insecure_port("[::]:50051")
    server.start()
    server.wait_for_termination()


# Commands: one that the SDK starts, and one without it.

page = AppEnvironment(
    name="page",
    args="streamlit run parts/page.py --server.port 8080 --server.headless true --browser.gatherUsageStats false"
    " --browser.serverAddress localhost",  # Without it, Streamlit asks an outside service for its address.
    include=["parts/page.py"],
    requires_auth=False,
)
raw = AppEnvironment(name="raw", command=["python", "-m", "http.server", "8080"], requires_auth=False)

everything = AppEnvironment(
    name="everything",
    command=["python", "-m", "http.server", "8080"],
    requires_auth=False,
    depends_on=[hooks, plain, fast, calls, page, raw],
)
