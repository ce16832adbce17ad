"""Stands in for `ssh -N -L ...` between network namespaces: `ssh.py SOCKET [ARGUMENTS]`. Without any, it serves."""

import asyncio
import contextlib
import sys
from functools import partial

SOCKET, *ARGUMENTS = sys.argv[1:]


async def copy(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def serve(reader, writer):
    their_reader, their_writer = await asyncio.open_connection(*(await reader.readline()).decode().split())
    await asyncio.gather(copy(reader, their_writer), copy(their_reader, writer))


async def forward(host, port, reader, writer):
    their_reader, their_writer = await asyncio.open_unix_connection(SOCKET)
    their_writer.write(f"{host} {port}\n".encode())
    await asyncio.gather(copy(reader, their_writer), copy(their_reader, writer))


async def main():
    forwards = [word.split(":") for word in ARGUMENTS if word.count(":") == 2]
    servers = [await asyncio.start_server(partial(forward, *to), "127.0.0.1", port) for port, *to in forwards]
    server = servers[0] if servers else await asyncio.start_unix_server(serve, SOCKET)
    await server.serve_forever()


asyncio.run(main())
