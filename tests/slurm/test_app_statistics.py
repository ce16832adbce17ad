"""The statistics of an app whose replica is a job."""

import json
from pathlib import Path

from tests.support.waiting import until

from .conftest import serving

FRAGILE = Path(__file__).parents[1] / "conformance" / "programs" / "fragile.py"
GET = "import http.client as h, ssl; c = h.HTTPSConnection('login', 30081, context=ssl._create_unverified_context())"


def test_a_job_has_its_memory_its_crash_and_its_responses(cluster):
    def shown():
        [found] = json.loads(server.wingbeat("apps", "show", "fragile", "-o", "json").out)["statistics"]["revisions"]
        return found

    with serving(cluster) as server:
        program = FRAGILE.read_text().replace('name="fragile",', 'name="fragile", cluster_pool="cpu",')
        cluster.write(f"{server.project}/fragile.py", program)
        server.flyte("serve", "fragile.py", "env", timeout=200)
        assert len(cluster.jobs("R")) == 1
        until(lambda: shown()["memory_bytes"], 90, lambda: str(shown()), interval=2)
        request = "c.request('GET', '/_app/default/development/fragile/crash'); print(c.getresponse().status)"
        assert cluster.shell(f'python3 -c "{GET}; {request}"').strip() == "503"
        until(lambda: (found := shown())["restarts"] and found["responses"], 90, lambda: str(shown()), interval=2)
        found = shown()
    assert (found["restarts"], found["responses"]) == ({"Crashed": 1}, {"503": 1})
