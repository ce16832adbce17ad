"""The page behind a condition's call-back address: GET shows what is asked, POST answers it.

Programs send JSON (`true`, or `{"value": true}`), people use the form. Opening the address changes nothing, so that the
preview of a chat program does not approve anything.
"""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import parse_qs

from flyteidl2.core.types_pb2 import SimpleType

from wingbeat.control.rpc.errors import ControlError, InvalidRequest, Missing, NotNow
from wingbeat.control.workflow.callbacks import CALLBACK_PATH, Callbacks
from wingbeat.server.pages.markup import Html, tag
from wingbeat.server.pages.responses import PAGE_POLICY, Answer, text_answer, wants_html
from wingbeat.server.web.asgi import ASGIApp, Receive, Scope, Send

MAX_ANSWER_BYTES = 1024 * 1024
FORM_POLICY = PAGE_POLICY
_STATUS = ((Missing, 404), (InvalidRequest, 400), (NotNow, 409))


def answering_pages(callbacks: Callbacks) -> list[tuple[str, ASGIApp]]:
    async def page(scope: Scope, receive: Receive, send: Send) -> None:
        token = scope["path"].removeprefix(CALLBACK_PATH).strip("/")
        headers = dict(scope["headers"])
        try:
            if scope["method"] == "POST":
                record = await callbacks.answer(token, await _value(headers, receive))
                answer = text_answer(f"answered: {record.name} of run {record.id.run}\n")
            elif scope["method"] in ("GET", "HEAD"):
                record, condition = await callbacks.condition(token)
                ended = record.phase.name.lower() if record.phase.terminal else ""
                answer = _form(condition, ended) if wants_html(headers) else _words(condition, ended)
            else:
                answer = text_answer("GET shows the question, POST answers it\n", 405)
        except ControlError as error:
            status = next((status for kind, status in _STATUS if isinstance(error, kind)), 500)
            answer = text_answer(f"{error}\n", status)
        await answer.send(send, head=scope["method"] == "HEAD")

    return [(CALLBACK_PATH, page)]


async def _value(headers: dict[bytes, bytes], receive: Receive) -> Any:
    body = b""
    more = True
    while more:
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body", False)
        if len(body) > MAX_ANSWER_BYTES:
            raise InvalidRequest(f"the answer exceeds the limit of {MAX_ANSWER_BYTES} bytes")
    if headers.get(b"content-type", b"").startswith(b"application/x-www-form-urlencoded"):
        return parse_qs(body.decode("utf-8", "replace"), keep_blank_values=True).get("value", [None])[0]
    try:
        value = json.loads(body)
    except ValueError:
        raise InvalidRequest('the answer is not valid JSON; send for example: {"value": true}') from None
    return value["value"] if isinstance(value, dict) and "value" in value else value


def _words(condition: Any, ended: str) -> Answer:
    state = f"it has already ended ({ended})" if ended else 'answer it with a POST of {"value": ...}'
    return text_answer(f"{condition.name}: {condition.prompt}\n{state}\n")


def _form(condition: Any, ended: str) -> Answer:
    if ended:
        fields: list[Html] = [tag("p", f"It has already ended ({ended}).")]
    elif condition.type.simple == SimpleType.BOOLEAN:
        fields = [tag("button", word, name="value", value=value) for word, value in (("Yes", "true"), ("No", "false"))]
    else:
        fields = [tag("input", name="value", autofocus=True), tag("button", "Answer")]
    body = tag(
        "body",
        tag("h1", condition.prompt or condition.name),
        tag("p", condition.description) if condition.description else None,
        tag("form", *fields, method="post"),
    )
    head = tag("head", tag("meta", charset="utf-8"), tag("title", condition.name))
    page = "<!doctype html>" + str(tag("html", head, body, lang="en"))
    return Answer(page.encode(), "text/html; charset=utf-8", FORM_POLICY)
