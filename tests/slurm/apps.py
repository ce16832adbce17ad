"""Deploys and calls the app of programs/service.py."""

import contextlib
import json
import re
from concurrent.futures import ThreadPoolExecutor

from tests.support.waiting import until


class Apps:
    def __init__(self, server):
        self.server = server
        key = re.search(r"wbk_\S+", server.wingbeat("apps", "keys", "add", "tests").out)[0]
        self.variables = {"KEY": key, "AUTHORITY": f"{server.data_dir}/auth/authority.pem"}

    def serve(self, name, check=True, **chosen):
        chosen = json.dumps({"name": name, "resources": {"cpu": 1, "memory": "400Mi"}} | chosen)
        return self.server.flyte("serve", "service.py", "env", SERVICE=chosen, check=check, timeout=200)

    def url(self, name):
        return f"https://login:30081/_app/default/development/{name}"

    def call(self, what, name, path="", *arguments, **variables):
        command = ("python", "caller.py", what, self.url(name) + path, *arguments)
        return json.loads(self.server.run(*command, timeout=400, **self.variables | variables).out)

    def get(self, name, path="/who"):
        response = self.call("get", name, path)
        assert response["status"] == 200, response
        return json.loads(response["text"])

    def jobs(self, name, states="PD,R"):
        return [job for job in self.server.cluster.jobs(states) if job["name"].startswith(f"{name}-wb")]

    def status(self):
        return self.server.wingbeat("apps").flat

    @contextlib.contextmanager
    def steady(self, name):
        """Three clients call it without a pause. Yields a function that returns their answers so far."""
        log = self.server.home / f"{name}.answers"

        def answers():
            return [json.loads(line) for line in log.read_text().split("\n")[:-1]] if log.exists() else []

        with ThreadPoolExecutor() as threads:
            calling = threads.submit(self.call, "steady", name, "", log.name)
            try:
                until(answers, 60, self.server.log_tail)
                yield answers
            finally:
                log.with_name(f"{log.name}.stop").touch()
                calling.result()
