"""The login page."""

from __future__ import annotations

from wingbeat.server.pages.markup import Html, join, query, tag
from wingbeat.server.pages.responses import Answer, page_answer
from wingbeat.server.pages.site import page_head


def login_page(target: str, *, sso: bool, error: str = "", status: int = 200) -> Answer:
    """`target` is the path to open after the login."""
    form = tag(
        "form",
        tag("label", "Key", for_="key"),
        tag("input", id="key", name="key", type="password", required=True, autofocus=not sso),
        tag(
            "p", "Paste the file ", tag("code", "key"), " from ", tag("code", "wingbeat users add"), ".", class_="note"
        ),
        tag("input", name="next", type="hidden", value=target),
        tag("button", "Log in with a key"),
        method="post",
        action="/login",
    )
    main = tag(
        "main",
        tag("h1", "Log in to Wingbeat"),
        tag("p", f"Login failed: {error}", role="alert", class_="failed") if error else None,
        tag("a", "Log in with single sign-on", href="/login/sso" + query(next=target), id="sso") if sso else None,
        form,
        class_="login",
    )
    page = tag("html", page_head("Log in"), tag("body", main), lang="en")
    return page_answer(join(Html("<!doctype html>\n"), page), status)
