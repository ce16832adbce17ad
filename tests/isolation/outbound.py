"""Run by test_sandbox.py as root of new network and mount namespaces, so that every address is our own."""

import http.server
import socket
import subprocess
import sys
import threading
from pathlib import Path

import psutil
from tests.support.server import Server
from tests.support.waiting import until

ADDRESS = "192.0.2.7"


class Site(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(bytes(3_000_000))


def resolve(listener):
    """Every name has ADDRESS, and no other record."""
    while True:
        query, client = listener.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + socket.inet_aton(ADDRESS) if question[-3] == 1 else b""
        listener.sendto(query[:2] + b"\x81\x80\0\1\0" + bytes([bool(answer)]) + bytes(4) + question + answer, client)


def main(folder):
    (folder / "resolv.conf").write_text("nameserver 127.0.0.53\n")
    script = f"ip link set lo up; ip address add {ADDRESS} dev lo; mount --bind {folder}/resolv.conf /etc/resolv.conf"
    subprocess.run(["sh", "-ec", script], check=True)
    resolver = socket.socket(type=socket.SOCK_DGRAM)
    resolver.bind(("127.0.0.53", 53))
    threading.Thread(target=resolve, args=(resolver,), daemon=True).start()
    for address in ((ADDRESS, 80), ("127.0.0.1", 81)):
        threading.Thread(target=http.server.HTTPServer(address, Site).serve_forever, daemon=True).start()
    server = Server(folder / "data", folder / "home", "--isolation", "sandbox")
    server.programs = Path(__file__).with_name("programs")

    def sizes(*urls):
        get = "import sys, urllib.request as r; print(len(r.urlopen(sys.argv[1], timeout=5).read()))"
        script = "; ".join(f"python -c '{get}' {url} || echo refused" for url in urls)
        return " ".join(set(server.go("probing", "shell", "--script", script)["outputs"][0].split()))

    def routers():
        """`process_iter` skips a process that exits before its name is read."""
        named = {each for each in psutil.process_iter(["name"]) if each.info["name"] == "slirp4netns"}
        return named & set(psutil.Process(server.pid).children(recursive=True))

    server.up()
    try:
        print("by name:", sizes("http://models.example/"))
        # slirp4netns can make the host's loopback available at its own addresses.
        print("loopback:", sizes(*(f"http://{host}:81/" for host in ("127.0.0.1", "169.254.0.2", "169.254.0.3"))))
        before = routers()
        for router in before:
            router.kill()
        until(lambda: len(routers() - before) == len(before), 30, server.log_tail)
        print("after a restart:", sizes("http://models.example/"))
    finally:
        server.stop()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
