"""Another team's Knative Service, and a client that calls it all the time."""

import contextlib
import json
import threading
import time

import httpx
from tests.kubernetes.image import base_image
from tests.support.waiting import until

from .knative import KOURIER

SERVICE = {
    "apiVersion": "serving.knative.dev/v1",
    "kind": "Service",
    "metadata": {"name": "catalog", "namespace": "default"},
    "spec": {
        "template": {
            "metadata": {"annotations": {"autoscaling.knative.dev/min-scale": "1"}},
            "spec": {"containers": [{"image": base_image.NAME, "command": ["python", "-m", "http.server", "8080"]}]},
        }
    },
}


class Neighbour:
    def __init__(self, shell):
        self._shell = shell
        self._host = ""
        self.answers, self.failures = 0, []

    def create(self):
        self._shell("kubectl apply -f -", input=json.dumps(SERVICE))
        self._shell("kubectl wait ksvc/catalog --for=condition=Ready --timeout=4m")

    def _call(self, client):
        try:
            return client.get(f"http://{KOURIER}/", headers={"host": self._host}).status_code
        except httpx.TransportError as error:
            return repr(error)

    @contextlib.contextmanager
    def called(self):
        """Five requests a second, whose failures are recorded."""
        self._host = httpx.URL(self._shell("kubectl get ksvc/catalog -o jsonpath={.status.url}")).host
        stop, client = threading.Event(), httpx.Client(trust_env=False, timeout=30)
        until(lambda: self._call(client) == 200, 120, "the neighbour answers", 0.5)

        def call():
            while not stop.wait(0.2):
                if (status := self._call(client)) == 200:
                    self.answers += 1
                else:
                    self.failures.append((time.strftime("%T"), status))

        thread = threading.Thread(target=call)
        thread.start()
        try:
            yield self
        finally:
            stop.set()
            thread.join()
            client.close()

    def assert_unharmed(self):
        """It has answered every request, and still answers."""
        enough = self.answers + 10
        until(lambda: self.failures or self.answers >= enough, 120, "ten more answers")
        assert not self.failures, f"the neighbour failed at these times: {self.failures}"

    def forget_failures(self):
        """After an outage of the cluster, once it answers again."""
        enough = self.answers + 10
        until(lambda: self.answers >= enough, 300, "the neighbour answers again")
        print("failures of the neighbour during the outage:", len(self.failures))
        self.failures.clear()
