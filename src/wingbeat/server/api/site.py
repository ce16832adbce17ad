"""What all pages share: their context, the console's document and assets, and the error and login pages."""

from __future__ import annotations

import gzip
import hashlib
import re
import secrets
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import msgspec
from connectrpc.code import Code

from wingbeat.apps.service import AppServing
from wingbeat.auth import Role, caller
from wingbeat.control import LogSource
from wingbeat.control.artifacts import ArtifactApi
from wingbeat.database import DatabaseUnavailable, Records
from wingbeat.resources import DEFAULT_ORG
from wingbeat.sdk.text.commands import command_line
from wingbeat.server.web.asgi import ASGIApp, respond_error
from wingbeat.server.web.markup import Child, Html, join, path, query, tag
from wingbeat.server.web.responses import HTML, PAGE_POLICY, Request, Response, html_response, text_response
from wingbeat.server.web.routing import BadRequest, NoRoute, WrongMethod
from wingbeat.storage import Storage

STATIC = Path(__file__).with_name("static")
BUNDLE = Path(__file__).parents[1] / "pages" / "bundle"
_TYPES = {".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}
_BUILT = re.compile(r"[\w.-]+-[\w-]{8}\.(js|css)")
_RELOAD = b"""
if (Date.now() - Number(sessionStorage.getItem("reloaded")) < 10000)
  throw new Error("The server has another version of the console. Reload the page when its upgrade has ended.");
sessionStorage.setItem("reloaded", Date.now());
location.reload();
await new Promise(() => {});
"""
"""Stands in for a script of another version, which a tab that was open during an upgrade asks for. Replicas may have
different versions for a while, so it does not reload twice in a row."""
_IMMUTABLE = "public, max-age=31536000, immutable"


@dataclass
class Pages:
    records: Records
    storage: Storage
    logs: LogSource
    artifacts: ArtifactApi
    apps: AppServing | None
    data_folder: str
    first_command: str
    """Shown to a user who has no runs yet."""
    org: str = DEFAULT_ORG
    heartbeat_seconds: float = 10.0
    streams: int = 0
    """The number of open event streams."""
    report_hosts: tuple[str, ...] = ()
    restart_command: str = ""
    """Only of a local server without authentication. The console appends options to it."""
    flyte_program: str = ""
    """Of the same servers: the start of the `flyte` commands that the console suggests."""

    def console(self, request: Request) -> Response:
        sees_paths = caller().may(Role.ADMIN, "*")
        return console_page(
            data_folder=self.data_folder if sees_paths else "",
            first_command=self.first_command if sees_paths else command_line("wingbeat", "run", "FILE.py", "TASK"),
            flyte_program=self.flyte_program,
            report_hosts=" ".join(self.report_hosts),
            restart_command=self.restart_command,
        )

    def scope(self, request: Request) -> tuple[str, str, str]:
        return self.org, request.params["project"], request.params["domain"]


class Problem(Exception):
    """Raised by a page's handler to show an error page."""

    def __init__(self, status: int, title: str, detail: str | Html) -> None:
        super().__init__(title)
        self.status, self.title, self.detail = status, title, detail

    @property
    def text(self) -> str:
        return f"{self.title}. {self.detail if isinstance(self.detail, str) else ''}".rstrip() + "\n"


class Asset(msgspec.Struct, frozen=True):
    body: bytes
    content_type: str
    address: str
    """Contains a digest of the content, so that browsers can cache it indefinitely."""


@cache
def _assets() -> dict[str, Asset]:
    found = {}
    for file in STATIC.iterdir():
        if file.suffix in _TYPES:
            body = file.read_bytes()
            name = f"{file.stem}.{hashlib.sha256(body).hexdigest()[:12]}{file.suffix}"
            found[file.name] = Asset(body, _TYPES[file.suffix], path("v2", "static", name))
    return found


@cache
def _bundle() -> dict[str, bytes]:
    files = {path.stem: path.read_bytes() for path in BUNDLE.glob("*.gz")}
    if not files:
        raise Problem(503, "The web console is not built", "In the source folder, run: make setup")
    return files


def console_page(**facts: str) -> Response:
    """`facts` become meta elements. The nonce admits the component library's style elements, and no scripts."""
    nonce = secrets.token_urlsafe()
    meta = join(tag("meta", name=name, content=value) for name, value in {**facts, "style_nonce": nonce}.items())
    body = gzip.decompress(_bundle()["index.html"]).replace(b"</head>", f"{meta}</head>".encode())
    return Response(body, HTML, PAGE_POLICY.replace("style-src 'self'", f"style-src 'self' 'nonce-{nonce}'"))


def console_asset(request: Request, name: str) -> Response:
    """A file of `static/`, or of the bundle, which is stored compressed."""
    for asset in _assets().values():
        if asset.address == path("v2", "static", name):
            return Response(asset.body, asset.content_type, cache=_IMMUTABLE)
    body, content_type = _bundle().get(name), _TYPES.get(Path(name).suffix)
    if body is None and content_type is not None and _BUILT.fullmatch(name):
        return Response(_RELOAD if name.endswith(".js") else b"", content_type)
    if body is None or content_type is None:
        raise Problem(404, "Page not found", "This file belongs to another version of the console; reload the page.")
    vary = (b"vary", b"accept-encoding")
    if request.accepts_gzip:
        return Response(body, content_type, cache=_IMMUTABLE, more=(vary, (b"content-encoding", b"gzip")))
    return Response(gzip.decompress(body), content_type, cache=_IMMUTABLE, more=(vary,))


def favicon(pages: Pages, request: Request) -> Response:
    return Response(_assets()["icon.svg"].body, _TYPES[".svg"], cache="public, max-age=86400")


def project_path(domain: str, project: str, *rest: str) -> str:
    return path("v2", "domain", domain, "project", project, *rest)


def page_head(title: str) -> Html:
    return tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("meta", name="color-scheme", content="light dark"),
        tag("title", f"{title} · Wingbeat"),
        tag("link", rel="icon", href=_assets()["icon.svg"].address, type="image/svg+xml"),
        tag("link", rel="stylesheet", href=_assets()["pages.css"].address),
    )


def _page(title: str, status: int, *body: Child) -> Response:
    page = tag("html", page_head(title), tag("body", body), lang="en")
    return html_response(join(Html("<!doctype html>\n"), page), status)


def error_page(request: Request, error: Exception) -> ASGIApp:
    """HTML for a browser, and text for other clients."""
    if isinstance(error, WrongMethod):
        if request.headers.get(b"content-type", b"").startswith(b"application/"):
            # An RPC client calling a service that is not mounted. It reads errors in its own protocol.
            message = f"path not found: {request.scope['path'][:200]}"
            return lambda scope, receive, send: respond_error(scope, send, 404, Code.NOT_FOUND, message)
        message = f"pages are read-only (GET); method {request.method[:20]} is not allowed\n"
        return text_response(message, 405, (b"allow", b"GET, HEAD"))
    if isinstance(error, NoRoute | BadRequest):
        error = Problem(404, "Page not found", str(error))
    elif isinstance(error, DatabaseUnavailable):
        error = Problem(503, "The database is unavailable", f"{error}. Reload the page to retry.")
    elif not isinstance(error, Problem):
        raise error
    if not request.for_people:
        return text_response(error.text, error.status)
    home = tag("nav", tag("ol", tag("li", tag("a", "Wingbeat", href="/"))), aria_label="Breadcrumb")
    account = tag("form", caller().name, tag("button", "Log out"), method="post", action="/logout", class_="account")
    detail = error.detail if isinstance(error.detail, Html) else tag("bdi", error.detail)
    main = tag("h1", error.title), tag("p", detail), tag("p", tag("a", "See the recent runs", href="/"))
    skip = tag("a", "Skip to the content", href="#main", class_="skip")
    header = tag("header", home, account if caller().name else None, class_="top")
    return _page(error.title, error.status, skip, header, tag("main", main, id="main"))


def login_page(target: str, *, sso: bool, error: str = "", ended: str = "", status: int = 200) -> Response:
    """`target` is the path to open after the login, and `ended` says why this browser's last session ended."""
    hint = "Paste the file ", tag("code", "key"), " from ", tag("code", "wingbeat users add"), "."
    form = tag(
        "form",
        tag("label", "Key", for_="key"),
        tag("input", id="key", name="key", type="password", required=True, autofocus=not sso),
        tag("p", hint, class_="note"),
        tag("input", name="next", type="hidden", value=target),
        tag("button", "Log in with a key"),
        method="post",
        action="/login",
    )
    failure = tag("p", f"Login failed: {error}", role="alert", class_="failed") if error else None
    reason = tag("p", f"Your session has ended: {ended}.", role="status") if ended else None
    link = tag("a", "Log in with single sign-on", href="/login/sso" + query(next=target), id="sso") if sso else None
    main = tag("main", tag("h1", "Log in to Wingbeat"), reason, failure, link, form, class_="login")
    return _page("Log in", status, main, _keep_fragment(data_next=target))


def onward_page(url: str) -> Response:
    """Opens `url` on another origin. After the login form, `form-action` would block a redirect."""
    page = _page("Opening the app", 200, tag("main", tag("p", "Opening the app...")), _keep_fragment(data_open=url))
    return msgspec.structs.replace(page, more=((b"refresh", f"0; url={url}".encode()),))


def _keep_fragment(**data: str) -> Html:
    return tag("script", src=_assets()["fragment.js"].address, **data)
