"""A real `wingbeat up --auth` with the projects `default` and `other`. tests/isolation has those with sandboxes."""

import itertools
import json
import ssl
from pathlib import Path

import httpx
import pytest
from tests.support.server import Server

from wingbeat.auth.owner import owner_headers

PROGRAMS = Path(__file__).with_name("programs")
_numbers = itertools.count()


def bearer(key):
    return {"authorization": f"Bearer {key}"} if key else {}


def envelope(body):
    data = json.dumps(body).encode()
    return b"\0" + len(data).to_bytes(4, "big") + data


class Team(Server):
    def __init__(self, root, *options):
        super().__init__(root / "data", root / "home", "--auth", "--isolation", "host", *options)
        self.http = httpx.Client(base_url=self.url, timeout=30)

    def trust(self, authority):
        self.http.close()
        self.tls = ssl.create_default_context(cafile=authority)
        self.http = httpx.Client(base_url=f"https://127.0.0.1:{self.port}", verify=self.tls, timeout=30)

    @property
    def owner(self):
        return owner_headers(self.data)["authorization"].split()[1]

    def wingbeat(self, *arguments, **options):
        return super().wingbeat(*arguments, cwd=self.home, **options)

    def users(self, verb, **request):
        answer = self.http.post(f"/wingbeat/users/{verb}", json=request, headers=bearer(self.owner))
        assert answer.status_code == 200, answer.text
        return answer.json()

    def user(self, roles, **more):
        """The name and key of a new user."""
        name = f"user{next(_numbers)}"
        return name, self.users("add", name=name, roles=roles, **more)["key"]

    def rpc(self, key, method, /, **body):
        return self.http.post(f"/flyteidl2.{method}", json=body, headers=bearer(key)).json()

    def stream(self, key, method, /, **body):
        headers = {"content-type": "application/connect+json", **bearer(key)}
        return self.http.stream("POST", f"/flyteidl2.{method}", content=envelope(body), headers=headers)

    def stop(self):
        self.http.close()
        super().stop()


@pytest.fixture(scope="session")
def team(tmp_path_factory, starts_processes):
    server = Team(tmp_path_factory.mktemp("team"))
    server.up()
    try:
        server.trust(server.data / "auth" / "authority.pem")
        assert server.rpc(server.owner, "project.ProjectService/CreateProject", project={"id": "other"}) == {}
        yield server
    finally:
        server.stop()


@pytest.fixture
def own_team(tmp_path, starts_processes):
    """Makes a server with further options, not yet started."""
    made = []
    yield lambda *options: made.append(Team(tmp_path, *options)) or made[-1]
    for server in made:
        server.stop()
