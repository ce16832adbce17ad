import os
import signal
from concurrent.futures import ThreadPoolExecutor

import flyte
import flyte.app
import grpc

IMAGE = flyte.Image.from_base("dev.local/apps:1")  # APP_IMAGE of ../images.py
env = flyte.app.AppEnvironment(
    name="chat",
    image=IMAGE,
    port=flyte.app.Port(8080, name="h2c"),
    resources=flyte.Resources(cpu=("50m", 1), memory="400Mi"),
)


def talk(requests, context):
    yield b"welcome"
    for request in requests:
        yield request.upper()


@env.on_startup
def exit_on_sigterm():
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


@env.server
def serve():
    methods = {"Talk": grpc.stream_stream_rpc_method_handler(talk)}
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("Chat", methods)])
    server.add_insecure_port("0.0.0.0:8080")
    server.start()
    server.wait_for_termination()
