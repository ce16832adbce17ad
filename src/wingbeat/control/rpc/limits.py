"""How large a request may be, by method, encoding and caller."""

from __future__ import annotations

from contextvars import ContextVar

from connectrpc.code import Code
from connectrpc.errors import ConnectError

from wingbeat.auth import Principal, Role

LARGE = 64 * 1024 * 1024
SMALL = 1024 * 1024
SMALL_JSON = 256 * 1024
"""Parsing JSON costs about 25 times as much as parsing protobuf."""
_CARRY_VALUES = frozenset(
    {
        *("CreateRun", "UploadInputs", "Enqueue", "EnqueueAction", "Put", "ReportActions", "Signal", "SignalEvent"),
        *("DeployTask", "DeployTrigger", "Create", "Update", "UpdateStatus", "CreateSecret", "UpdateSecret"),
        *("CreateArtifact", "LiteralsToLaunchFormJson", "LaunchFormJsonToLiterals", "TaskSpecToLaunchFormJson"),
        "JsonValuesToLiterals",
    }
)
"""Methods whose requests hold inputs, outputs or task specifications."""

current_limit: ContextVar[int] = ContextVar("request limit", default=LARGE)
"""Of the request being served, before and after decompression."""


def request_limit(path: str, content_type: bytes, principal: Principal) -> int:
    """Requests are decoded before they are authorized, so only callers who can start runs get the large limit."""
    if path.rpartition("/")[2] in _CARRY_VALUES and any(role >= Role.RUNNER for role in principal.roles.values()):
        return LARGE
    return SMALL_JSON if b"json" in content_type.lower() else SMALL


def too_large(what: str, limit: int, when: str = "") -> ConnectError:
    advice = "pass large values as files (flyte.io.File)"
    if limit in (SMALL, SMALL_JSON):
        advice = "that is the limit of this method for your role; send less at a time"
    return ConnectError(Code.RESOURCE_EXHAUSTED, f"{what} is larger than {limit} bytes{when}; {advice}")
