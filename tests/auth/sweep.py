"""Asks a server everything about some runs, as one caller. The requests are derived from the tables of RPCs and routes
and from the OpenAPI document, so a new RPC or route is asked too."""

import importlib
import itertools
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import httpx
from google.protobuf import descriptor_pool
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass

import wingbeat.server.access.service
import wingbeat.server.assembly  # noqa: F401
from wingbeat.auth.rules import RPC_RULES
from wingbeat.sdk.client.protocol import SERVICE
from wingbeat.sdk.replay.contract import STEPS_PATH
from wingbeat.server.api.routes import PAGES

# Register the descriptors of the services that the server imports.
for module in [name for name in sys.modules if re.fullmatch(r"flyteidl2\..*_connect", name)]:
    importlib.import_module(module.removesuffix("_connect") + "_pb2")

SCOPE = {"project": "default", "domain": "development"}
_DEPTH = 3


@dataclass(frozen=True)
class Request:
    name: str
    """The RPC, or the route's pattern."""
    method: str
    url: str
    body: bytes = b""
    content_type: str = "application/json"

    @property
    def is_endless(self) -> bool:
        return "/Watch" in self.name or self.name.endswith("/Lease")


@dataclass(frozen=True)
class Subjects:
    """What the requests name. `actions` are pairs of a run and an action."""

    actions: list[tuple[str, str]]
    files: list[str]
    tasks: tuple[str, ...] = ()


def rpcs(subjects: Subjects) -> set[Request]:
    """In protobuf's encoding, so that bytes are searched too."""
    found = set()
    for path in RPC_RULES.keys() - {STEPS_PATH}:  # Its responses are those of `WatchForUpdates`.
        service, name = path[1:].split("/")
        if service == SERVICE:
            descriptor = descriptor_pool.Default().FindMessageTypeByName("google.protobuf.StringValue")
            messages = [GetMessageClass(descriptor)(value=uri) for uri in subjects.files]
            streams = False
        else:
            method = descriptor_pool.Default().FindServiceByName(service).methods_by_name[name]
            kind, streams = GetMessageClass(method.input_type), method.server_streaming
            messages = [
                ParseDict(fields, kind())
                for run, action in subjects.actions
                for fields in _variants(method.input_type, _values(run, action, subjects), _DEPTH)
            ]
        for message in messages:
            body = message.SerializeToString(deterministic=True)
            if streams:
                body = b"\0" + len(body).to_bytes(4, "big") + body
            found.add(Request(path, "POST", path, body, f"application/{'connect+' * streams}proto"))
    return found


def _values(run: str, action: str, subjects: Subjects) -> dict[str, list[Any]]:
    """By the name of a message type or of a field."""
    run_id = {**SCOPE, "name": run}
    action_id = {"run": run_id, "name": action}
    return {
        "RunIdentifier": [run_id],
        "ActionIdentifier": [action_id],
        "ActionAttemptIdentifier": [{"action_id": action_id, "attempt": 1}],
        "ProjectIdentifier": [{"name": SCOPE["project"], "domain": SCOPE["domain"]}],
        "ArtifactType": ["ARTIFACT_TYPE_REPORT"],
        "VariableMap": [{"variables": [{"key": "url", "value": {"type": {"simple": "STRING"}}}]}],
        "attempt": [1],
        "literals_uri": [uri for uri in subjects.files if f"/{run}/{action}/" in uri and uri.endswith("puts.pb")],
    }


def _variants(message: Descriptor, values: dict[str, list[Any]], depth: int) -> Iterator[dict[str, Any]]:
    """Every field that has a value is set; of a `oneof`, each in turn."""
    choices: dict[str, list[dict[str, Any]]] = {}
    for field in message.fields:
        group = field.containing_oneof.name if field.containing_oneof else field.name
        choices.setdefault(group, []).extend({field.name: each} for each in _of_field(field, values, depth))
    for chosen in itertools.product(*filter(None, choices.values())):
        yield {name: value for each in chosen for name, value in each.items()}


def _of_field(field: FieldDescriptor, values: dict[str, list[Any]], depth: int) -> list[Any]:
    kind = field.message_type or field.enum_type
    if field.is_repeated:
        return []
    if (key := kind.name if kind else field.name) in values:
        return values[key]
    return list(filter(None, _variants(field.message_type, values, depth - 1))) if field.message_type and depth else []


def routes(document: dict[str, Any], subjects: Subjects) -> set[Request]:
    """Those of the OpenAPI document, and the pages."""
    found = set()
    for run, action in subjects.actions:
        values = {name: [value] for name, value in SCOPE.items()} | {
            "run": [run],
            "action": [action],
            "actions": [action],
            "base": sorted({each for each, _ in subjects.actions}),
            "logs": [f"{action}:1:0"],
            "uri": subjects.files,
            "details": ["true"],
            "task": ["", *subjects.tasks],
        }
        for path, operations in document["paths"].items():
            if "post" in operations:
                body = httpx.Request("POST", "/", json={**SCOPE, "run": run}).content
                found |= {Request(path, "POST", path, each) for each in (body, b"{}")}
                continue
            names = [each["name"] for each in operations["get"]["parameters"] if each["name"] in values]
            for chosen in itertools.product(*(values[name] for name in names)):
                found.add(_get(path, dict(zip(names, chosen, strict=True))))
        found |= {_get(page.path, {**SCOPE, "run": run, "i": action}) for page in PAGES.routes}
    return found


def _get(pattern: str, parameters: dict[str, str]) -> Request:
    path = re.sub(r"\{(\w+)\}", lambda name: parameters.get(name[1], "any"), pattern)
    query = {name: value for name, value in parameters.items() if f"{{{name}}}" not in pattern}
    return Request(pattern, "GET", str(httpx.URL(path, params=query)))


def ask(http: httpx.Client, request: Request) -> bytes:
    """The response, with what its signed URLs give. A stream is read until it ends, or the server does."""
    received = bytearray()
    headers = {"content-type": request.content_type}
    try:
        with http.stream(request.method, request.url, content=request.body, headers=headers) as response:
            for piece in response.iter_bytes():
                received += piece
    except httpx.TransportError:
        if not request.is_endless:
            raise
    for url in re.findall(rb"https?://[\w.:]+/download/[\w-]+\.[\w-]{43}", bytes(received)):
        received += http.get(url.decode()).content
    return bytes(received)
