"""TranslatorService. A form is a JSON Schema that holds each input's value as its `default`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

from flyteidl2.task.common_pb2 import NamedLiteral
from flyteidl2.trigger.trigger_service_pb2 import GetTriggerRevisionDetailsRequest
from flyteidl2.workflow import translator_service_pb2 as messages
from flyteidl2.workflow.translator_service_connect import TranslatorService
from google.protobuf.struct_pb2 import ListValue, Struct

from wingbeat.control.data import blobs
from wingbeat.control.deployments.triggers import TriggerApi
from wingbeat.control.forms.defaults import value_in, withhold_defaults
from wingbeat.control.forms.schemas import schema_of, type_of
from wingbeat.control.forms.values import to_json, to_literal
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.workflow.runs import outputs_uri
from wingbeat.database import Records
from wingbeat.storage import Storage


class TranslatorApi(TranslatorService):  # type: ignore[misc]
    def __init__(self, records: Records, storage: Storage, triggers: TriggerApi) -> None:
        self._records, self._storage, self._triggers = records, storage, triggers

    async def task_spec_to_launch_form_json(self, request: Any, ctx: Any) -> Any:
        spec = request.task_spec
        defaults = {p.name: p.parameter.default for p in spec.default_inputs if p.parameter.HasField("default")}
        form = await asyncio.to_thread(_form, spec.task_template.interface.inputs, defaults)
        return messages.TaskSpecToLaunchFormJsonResponse(json=form)

    async def literals_to_launch_form_json(self, request: Any, ctx: Any) -> Any:
        literals = {each.name: each.value for each in await self._literals(request)}
        form = await asyncio.to_thread(_form, request.variables, literals)
        return messages.LiteralsToLaunchFormJsonResponse(json=form)

    async def launch_form_json_to_literals(self, request: Any, ctx: Any) -> Any:
        return messages.LaunchFormJsonToLiteralsResponse(literals=await asyncio.to_thread(_from_form, request.json))

    async def json_values_to_literals(self, request: Any, ctx: Any) -> Any:
        literals = await asyncio.to_thread(_from_values, request.variables, request.values)
        return messages.JsonValuesToLiteralsResponse(literals=literals)

    async def _literals(self, request: Any) -> Any:
        if request.HasField("trigger_id"):
            asked = GetTriggerRevisionDetailsRequest(id=request.trigger_id)
            spec = (await self._triggers.get_trigger_revision_details(asked, None)).trigger.spec
            uri = spec.offloaded_input_data.uri
            return (await blobs.read_inputs(self._storage, uri) if uri else spec.inputs).literals
        if not request.literals_uri:
            return request.literals
        record = await self._records.get(wire.action_id(request.action_id))
        if request.literals_uri == record.input_uri:
            return (await blobs.read_inputs(self._storage, record.input_uri)).literals
        if request.literals_uri == outputs_uri(record):
            return (await blobs.read_outputs(self._storage, request.literals_uri)).literals
        raise InvalidRequest(
            f"literals_uri is neither the inputs nor the outputs of {record.id}; see GetActionDataURIs"
        )


@contextlib.contextmanager
def _input(name: str) -> Iterator[None]:
    """Schemas come from the caller too, so any part of one can have the wrong shape."""
    try:
        yield
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise InvalidRequest(f"input {name[:100]!r}: {error}") from None


def _form(variables: Any, literals: dict[str, Any]) -> Any:
    form = Struct()
    form.update({"type": "object", "title": "Launch Form", "properties": {}, "required": []})
    for entry in variables.variables:
        with _input(entry.key):
            field = schema_of(entry.value.type)
            withhold_defaults(field)
            if entry.value.description:
                field["description"] = entry.value.description
            if entry.key in literals:
                field["default"] = to_json(literals[entry.key])
            form["properties"][entry.key] = field
            if not any(variant.get("type") == "null" for variant in field.get("oneOf", ())):
                form["required"].append(entry.key)
    return form


def _from_values(variables: Any, values: Any) -> list[Any]:
    given, literals = _unpack(values), []
    for entry in variables.variables:
        with _input(entry.key):
            literals.append(NamedLiteral(name=entry.key, value=to_literal(given.get(entry.key), entry.value.type)))
    return literals


def _from_form(form: Any) -> list[Any]:
    fields, literals = _unpack(form).get("properties"), []
    if not isinstance(fields, dict):
        raise InvalidRequest("the form has no properties; start from the result of TaskSpecToLaunchFormJson")
    for name, field in sorted(fields.items()):
        with _input(name):
            literals.append(NamedLiteral(name=name, value=to_literal(value_in(field), type_of(field))))
    return literals


def _unpack(value: Any) -> Any:
    """Unlike MessageToDict, this leaves every number a float."""
    if isinstance(value, Struct):
        return {key: _unpack(each) for key, each in value.fields.items()}
    if isinstance(value, ListValue):
        return [_unpack(each) for each in value.values]
    kind = value.WhichOneof("kind")
    if kind in ("struct_value", "list_value"):
        return _unpack(getattr(value, kind))
    return None if kind in (None, "null_value") else getattr(value, kind)
