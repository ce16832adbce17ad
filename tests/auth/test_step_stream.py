"""Each message of the step stream meets the rule of the RPC that it stands for."""

import contextlib
import http.client
import uuid

import pytest
from flyteidl2.actions.actions_service_pb2 import EnqueueRequest, WatchForUpdatesRequest, WatchForUpdatesResponse

from wingbeat.sdk.replay.contract import STEPS_PATH


def identifier(project, run, name):
    return {"run": {"org": "local", "project": project, "domain": "development", "name": run}, "name": name}


class Stream:
    def __init__(self, team, key, project):
        self.run = f"r{uuid.uuid4().hex[:12]}"
        self.connection = http.client.HTTPSConnection("127.0.0.1", team.port, context=team.tls, timeout=30)
        self.connection.putrequest("POST", STEPS_PATH)
        self.connection.putheader("Authorization", f"Bearer {key}")
        self.connection.putheader("Transfer-Encoding", "chunked")
        self.connection.endheaders()
        self.socket = self.connection.sock
        self.send(WatchForUpdatesRequest(parent_action_id=identifier(project, self.run, "a0")))
        self.response = self.connection.getresponse()

    def write(self, data):
        self.socket.sendall(b"%x\r\n%b\r\n" % (len(data), data))

    def send(self, message):
        self.write(message.ByteSize().to_bytes(4) + message.SerializeToString())

    def record_trace(self, project, **fields):
        action = {"action_id": identifier(project, self.run, "step"), "parent_action_name": "a0", **fields}
        self.send(EnqueueRequest(action={**action, "trace": {"name": "step"}}))
        return self.next_update()

    def next_update(self):
        """None at the end of the stream."""
        with contextlib.suppress(http.client.IncompleteRead):
            while data := self.response.read1():
                if (message := WatchForUpdatesResponse.FromString(data)).HasField("action_update"):
                    return message.action_update
        return None


@pytest.fixture
def open_stream(team):
    with contextlib.ExitStack() as stack:

        def open_one(key, project="default"):
            stack.callback((stream := Stream(team, key, project)).response.close)
            return stream

        yield open_one


def test_a_runner_records_a_trace(team, open_stream):
    update = open_stream(team.user({"default": "runner"})[1]).record_trace("default")
    assert (update.action_id.name, update.phase, update.HasField("error")) == ("step", 5, False)


def test_the_watch_needs_a_login_and_the_viewer_role(team, open_stream):
    assert open_stream("").response.status == 401
    assert open_stream(team.user({"other": "admin"})[1]).response.status == 403


@pytest.mark.parametrize(("role", "project"), [("viewer", "default"), ("runner", "other")])
def test_a_step_needs_the_runner_role_in_its_own_project(team, open_stream, role, project):
    stream = open_stream(team.user({"default": role})[1])
    assert stream.record_trace(project).error.code == "permission_denied"
    found = team.rpc(
        team.owner, "workflow.RunService/GetActionDetails", action_id=identifier(project, stream.run, "step")
    )
    assert found["code"] == "not_found"


def test_a_step_cannot_name_the_data_of_another_project(team, open_stream):
    stream = open_stream(team.user({"default": "runner"})[1])
    foreign = f"{team.data}/storage/runs/local/other/development/run/a0/inputs.pb"
    assert stream.record_trace("default", input_uri=foreign).error.code == "permission_denied"


def test_a_revocation_ends_the_stream(team, open_stream):
    name, key = team.user({"default": "runner"})
    stream = open_stream(key)
    team.users("revoke", name=name)
    assert stream.next_update() is None


@pytest.mark.parametrize("data", [(2**20 + 1).to_bytes(4), b"\0\0\0\2\xff\xff"], ids=["too large", "malformed"])
def test_a_bad_message_ends_the_stream(team, open_stream, data):
    stream = open_stream(team.user({"default": "viewer"})[1])
    stream.write(data)
    assert stream.next_update() is None
    assert "Traceback" not in team.log()
