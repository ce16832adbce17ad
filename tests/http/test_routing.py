"""The route table: matching, decoding, authorization, and what is generated from it."""

import http_api
import httpx
import msgspec
import pytest

from wingbeat.auth import Principal, Role
from wingbeat.auth.rules import PUBLIC, admin, viewer
from wingbeat.server.access.guard import Guard
from wingbeat.server.web.application import Application
from wingbeat.server.web.responses import text_response
from wingbeat.server.web.routing import GET, POST, Routes, command_errors


class Item(msgspec.Struct, forbid_unknown_fields=True):
    project: str = ""
    count: int = 1


class Other(msgspec.Struct):
    colour: str = ""


async def echo(context, request):
    return request


SECTION = Routes("/api", command_errors({}))
SECTION.fallback(GET, "/{path}", None)
SECTION.json(GET, "/{project}/item", viewer(), Item, Item, echo)
SECTION.json(GET, "/open/item", PUBLIC, Other, Other, echo)
SECTION.json(POST, "/change", admin(), Item, Item, echo)


class Audit(list):
    async def record(self, actor, address, operation, outcome, **details):
        self.append((actor, operation, outcome))


def client(audit=None):
    """With `audit`, behind the guard. A bearer token names the project that its holder may view."""

    async def authenticate(credentials):
        return Principal("ada", {credentials.bearer: Role.VIEWER}) if credentials.bearer else None

    options = {} if audit is None else {"admit": Guard([authenticate], audit).admit}
    app = Application([], [*SECTION.bind(None), ("/mounted", text_response("mounted"))], **options)
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://localhost")


@pytest.mark.parametrize(
    ("request_line", "status", "text"),
    [
        ("GET /api/a%2Fb/item/?count=2", 200, '{"project":"a/b","count":2}'),
        ("GET /api/shop/item?project=other", 200, '"project":"shop"'),
        ("GET /api/shop/item?colour=red", 200, '"count":1'),
        ("GET /api/open/item?colour=red", 200, '{"colour":"red"}'),
        ("GET /api/shop/item?size=1", 400, "unknown field `size`"),
        ("GET /api/shop/item?count=many", 400, "count"),
        ("GET /api/a%00/item", 400, "invalid name"),
        ("GET /api/change", 405, "use POST"),
        ("POST /api/change", 200, '"count":1'),
        ("GET /api/shop/item/more", 404, "unknown operation"),
        ("PUT /mounted/below", 200, "mounted"),
        ("GET /mountedx", 404, "path not found"),
    ],
)
async def test_requests_are_matched_and_decoded(request_line, status, text):
    response = await client().request(*request_line.split())
    assert (response.status_code, text in response.text) == (status, True), response.text


@pytest.mark.parametrize(
    ("path", "project", "status"),
    [
        ("/api/open/item", "", 200),
        ("/api/shop/item", "", 401),
        ("/api/shop/item", "shop", 200),
        ("/api/other/item?project=shop", "shop", 403),
        ("/api/shop%2Fitem%2F/item", "shop", 403),
        ("/api/open%2Fitem", "", 401),
        *((path, "", 401) for path in ("/api/new", "/mounted", "/elsewhere")),
        *((path, "*", 404) for path in ("/api/new", "/mounted", "/elsewhere")),
    ],
)
async def test_the_guard_admits_only_what_a_rule_in_the_table_permits(path, project, status):
    response = await client(Audit()).get(path, headers={"authorization": f"Bearer {project}"})
    assert response.status_code == status


async def test_a_change_is_audited_and_a_read_is_not():
    audit, headers = Audit(), {"authorization": "Bearer shop"}
    await client(audit).get("/api/shop/item", headers=headers)
    await client(audit).post("/api/change", headers=headers)
    assert audit == [("ada", "/api/change", "denied")]


@pytest.mark.parametrize("name", http_api.FILES)
def test_a_generated_file_is_current(name):
    assert (http_api.ROOT / name).read_text() == http_api.FILES[name](), "run: make docs"


def test_no_route_is_declared_twice():
    routes = [(route.method, route.path) for section in http_api.SECTIONS for route in section.routes]
    assert len(routes) == len(set(routes))
