"""A replica whose job is suspended, or whose server is stopped, leaves the routing."""

import json

from tests.support.waiting import until

from .apps import Apps
from .conftest import serving

APP = """
import flyte.app
env = flyte.app.AppEnvironment(
    "icy", args="python icy_server.py", include=["icy_server.py"], scaling=flyte.app.Scaling(replicas=(1, 1))
)
"""
SERVER = """
import http.server, os, signal, threading
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", str(len(job := os.environb[b"SLURM_JOB_ID"])))
        self.end_headers()
        self.wfile.write(job)
        if self.path == "/stop":
            threading.Timer(1, os.kill, (os.getpid(), signal.SIGSTOP)).start()
http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""


def test_requests_go_to_a_successor_and_the_frozen_job_ends(cluster):
    with serving(cluster) as server:
        apps = Apps(server)

        def job(path="/"):
            trust, key = apps.variables["AUTHORITY"], f"Authorization: Bearer {apps.variables['KEY']}"
            return json.loads(server.run("curl", "-sSf", "--cacert", trust, "-H", key, apps.url("icy") + path).out)

        def logged(text):
            until(lambda: text in server.log(), 60, server.log_tail)

        cluster.write(f"{server.project}/icy.py", APP)
        cluster.write(f"{server.project}/icy_server.py", SERVER)
        server.flyte("serve", "icy.py", "env", timeout=200)
        first = job()
        cluster.shell(f"scontrol suspend {first}", "root@head")
        logged("a replica does not answer, and gets no requests")
        second = job("/stop")
        logged("a replica is frozen, and gets no requests")
        assert len({first, second, job()}) == 3
        until(lambda: len(apps.jobs("icy", "PD,R,S")) == 1, 120, cluster.jobs, interval=1)
