"""The zygote's control socket: one JSON object per line, without threads or blocking."""

from __future__ import annotations

import json
import os
import selectors
import socket
from typing import Any

from ..system import host, mount_namespace

MAX_REQUEST = 64 * 1024 * 1024
MAX_BACKLOG = 16 * 1024 * 1024


class ControlServer:
    """A subclass handles the request `op` in a method `do_<op>`, and runs the selector."""

    def __init__(self, configuration: dict[str, Any]) -> None:
        self.configuration = configuration
        self.selector = selectors.DefaultSelector()
        self.clients: dict[socket.socket, tuple[bytearray, bytearray]] = {}
        self.inode = (0, 0)
        self.confines = False
        """It hides files from its children, so they must not be able to ask it for launches."""

    def listen(self, path: str) -> socket.socket:
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        temporary = f"{path}.{os.getpid()}"
        mask = os.umask(0o177)
        try:
            listener.bind(temporary)
        finally:
            os.umask(mask)
        listener.listen(16)
        listener.setblocking(False)
        os.replace(temporary, path)
        status = os.stat(path)
        self.inode = (status.st_dev, status.st_ino)
        self.selector.register(listener, selectors.EVENT_READ, lambda _: self.accept(listener))
        return listener

    def socket_is_ours(self) -> bool:
        try:
            status = os.stat(self.configuration["socket"])
        except OSError:
            return False
        return (status.st_dev, status.st_ino) == self.inode

    def accept(self, listener: socket.socket) -> None:
        try:
            client, _ = listener.accept()
        except OSError:
            return
        pid, uid = host.peer(client)
        if uid != os.getuid() or (self.confines and mount_namespace.in_other_user_namespace(pid or 0)):
            client.close()
            return
        client.setblocking(False)
        self.clients[client] = (bytearray(), bytearray())
        self.selector.register(client, selectors.EVENT_READ, lambda events: self.serve(client, events))

    def drop(self, client: socket.socket) -> None:
        if self.clients.pop(client, None) is not None:
            self.selector.unregister(client)
            client.close()

    def serve(self, client: socket.socket, events: int) -> None:
        if client not in self.clients:
            return None
        received, pending = self.clients[client]
        try:
            if events & selectors.EVENT_WRITE:
                del pending[: client.send(pending)]
                self.expect(client, pending)
            if events & selectors.EVENT_READ:
                data = client.recv(1 << 20)
                if not data:
                    return self.drop(client)
                received += data
        except BlockingIOError:
            return None
        except OSError:
            return self.drop(client)
        if len(received) > MAX_REQUEST:
            return self.drop(client)
        while (end := received.find(b"\n")) >= 0:
            line = bytes(received[:end])
            del received[: end + 1]
            self.send(client, self.answer(line))
        return None

    def expect(self, client: socket.socket, pending: bytearray) -> None:
        wanted = selectors.EVENT_READ | (selectors.EVENT_WRITE if pending else 0)
        if self.selector.get_key(client).events != wanted:
            self.selector.modify(client, wanted, lambda events: self.serve(client, events))

    def send(self, client: socket.socket, message: dict[str, Any]) -> None:
        if client not in self.clients:
            return None
        pending = self.clients[client][1]
        pending += json.dumps(message).encode() + b"\n"
        try:
            del pending[: client.send(pending)]
        except BlockingIOError:
            pass
        except OSError:
            return self.drop(client)
        if len(pending) > MAX_BACKLOG:
            return self.drop(client)
        return self.expect(client, pending)

    def answer(self, line: bytes) -> dict[str, Any]:
        number = None
        try:
            request = json.loads(line)
            number = request.get("id")
            handler = getattr(self, "do_" + str(request.get("op")), None)
            if handler is None:
                raise ValueError("unknown zygote request {!r}".format(request.get("op")))
            return {"id": number, "ok": True, **handler(request)}
        except Exception as error:
            return {"id": number, "ok": False, "error": f"{type(error).__name__}: {error}"}
