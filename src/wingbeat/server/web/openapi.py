"""The OpenAPI document of the typed routes."""

from __future__ import annotations

from collections.abc import Iterable
from importlib.metadata import version
from typing import Any

import msgspec

from wingbeat.server.web.responses import Response
from wingbeat.server.web.routing import POST, Route

_REF = "#/components/schemas/{name}"


def document(routes: Iterable[Route]) -> dict[str, Any]:
    typed = sorted((route for route in routes if route.request), key=lambda route: route.path)
    types = list({kind: None for route in typed for kind in (route.request, route.response) if kind is not Response})
    found, components = msgspec.json.schema_components(types, ref_template=_REF)
    for component in components.values():
        if "description" in component:  # Older versions of msgspec keep a docstring's indentation.
            component["description"] = " ".join(component["description"].split())
    schemas = dict(zip(types, found, strict=True))
    paths: dict[str, dict[str, Any]] = {}
    for route in typed:
        request = schemas[route.request]
        content = _json(schemas[route.response]) if route.response in schemas else {"content": {"*/*": {}}}
        operation: dict[str, Any] = {
            "description": _access(route),
            "responses": {"200": {"description": "OK", **content}},
        }
        if route.method == POST:
            operation["requestBody"] = _json(request)
        else:
            query = components[request["$ref"].rpartition("/")[2]]
            operation["parameters"] = [_parameter(route, name, query) for name in query["properties"]]
        paths.setdefault(route.path, {})[route.method.lower()] = operation
    return {
        "openapi": "3.1.0",
        "info": {"title": "Wingbeat", "version": version("wingbeat")},
        "paths": paths,
        "components": {"schemas": components, "securitySchemes": {"key": {"type": "http", "scheme": "bearer"}}},
        "security": [{"key": []}, {}],
    }


def _json(schema: dict[str, Any]) -> dict[str, Any]:
    return {"content": {"application/json": {"schema": schema}}}


def _parameter(route: Route, name: str, query: dict[str, Any]) -> dict[str, Any]:
    in_path = f"{{{name}}}" in route.pattern
    required, schema = in_path or name in query["required"], query["properties"][name]
    return {"name": name, "in": "path" if in_path else "query", "required": required, "schema": schema}


def _access(route: Route) -> str:
    if route.rule is None or route.rule.role is None:
        return "Open to every authenticated caller."
    if route.rule.filtered:
        return "Returns only what the caller's roles permit."
    scoped = route.rule.fields or "{project}" in route.pattern
    return f"Needs the {route.rule.role} role in {'the project' if scoped else 'all projects'}."
