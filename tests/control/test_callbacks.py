"""Webhooks of conditions: what is sent, and what the address in it does."""

from __future__ import annotations

from urllib.parse import urlsplit

import httpx
import pytest
from flyteidl2.core.types_pb2 import LiteralType, SimpleType
from flyteidl2.workflow.run_definition_pb2 import ConditionAction
from tests.control.receiver import Receiver

from wingbeat.control.notifications.outgoing import WebhookFailed
from wingbeat.resources import ActionPhase


def condition(type: int = SimpleType.BOOLEAN, **fields) -> ConditionAction:
    return ConditionAction(name="ask", prompt="Shall <it> go on?", type=LiteralType(simple=type), **fields)


class Site:
    """Callers of a paused condition's address."""

    def __init__(self, plane, url: str) -> None:
        self.plane = plane
        self.url = plane.url + urlsplit(url).path
        self.client = httpx.AsyncClient(trust_env=False)

    async def post(self, **kwargs) -> httpx.Response:
        return await self.client.post(self.url, **kwargs)

    async def given(self):
        """The value that the condition has been answered with."""
        value = (await self.plane.store.get(self.plane.id("run", "ask"))).status.signal_value
        from flyteidl2.core.literals_pb2 import Literal

        primitive = Literal.FromString(value).scalar.primitive
        return getattr(primitive, primitive.WhichOneof("value") or "", None)


async def site(plane, **fields) -> Site:
    await plane.create("run")
    await plane.enqueue("run", "ask", condition=condition(**fields))
    return Site(plane, plane.control.callbacks.url(plane.id("run", "ask")))


@pytest.mark.parametrize(
    ("type", "sent", "value"),
    [
        (SimpleType.BOOLEAN, {"json": True}, True),
        (SimpleType.BOOLEAN, {"json": {"value": False}}, False),
        (SimpleType.BOOLEAN, {"data": {"value": "true"}}, True),
        (SimpleType.INTEGER, {"data": {"value": "7"}}, 7),
        (SimpleType.FLOAT, {"json": 2}, 2.0),
        (SimpleType.STRING, {"data": {"value": "7"}}, "7"),
    ],
)
async def test_a_post_answers_the_condition(plane, type, sent, value):
    it = await site(plane, type=type)
    answer = await it.post(**sent)
    assert (answer.status_code, answer.text) == (200, "answered: ask of run run\n")
    assert await it.given() == value
    assert (await it.post(**sent)).status_code == 200, "the same answer again is fine"


@pytest.mark.parametrize(
    ("sent", "words"),
    [
        ({"json": "maybe"}, "expects a boolean, not string"),
        ({"json": [True]}, 'such as {"value": true}'),
        ({"content": b"yes"}, "the answer is not valid JSON"),
        ({"data": {"other": "true"}}, 'such as {"value": true}'),
    ],
)
async def test_what_is_no_answer_changes_nothing(plane, sent, words):
    it = await site(plane)
    answer = await it.post(**sent)
    assert (answer.status_code, words in answer.text) == (400, True), answer.text
    assert await it.given() is None


async def test_another_answer_and_a_late_one_are_refused(plane):
    it = await site(plane)
    await it.post(json=True)
    assert (await it.post(json=False)).status_code == 409


async def test_opening_the_address_shows_the_question_and_answers_nothing(plane):
    it = await site(plane)
    page = await it.client.get(it.url, headers={"accept": "text/html"})
    assert "Shall &lt;it&gt; go on?" in page.text and 'value="true"' in page.text
    assert "form-action 'self'" in page.headers["content-security-policy"]
    assert "Shall <it> go on?" in (await it.client.get(it.url)).text
    assert await it.given() is None


async def test_an_address_that_was_changed_is_good_for_nothing(plane):
    it = await site(plane)
    for url in (it.url[:-2], it.url + "AA", plane.url + "/signal", plane.url + "/signal/é"):
        answer = await it.client.post(url, json=True)
        assert (answer.status_code, "copy the whole URL" in answer.text) == (404, True), url
    assert await it.given() is None


async def announce(plane, receiver_url: str, payload: dict | None = None) -> str:
    hooked = condition()
    hooked.webhook.url = receiver_url
    if payload is not None:
        hooked.webhook.payload.update(payload)
    await plane.create("run")
    await plane.enqueue("run", "ask", condition=hooked)
    action = await plane.store.get(plane.id("run", "ask"))
    await plane.control.webhooks.announce(action, hooked)
    return plane.control.callbacks.url(action.id)


async def test_the_payload_has_the_address_wherever_it_asks_for_it(plane):
    async with Receiver() as receiver:
        payload = {"text": "go to {callback_uri} now", "n": 3, "list": [{"uri": "{callback_uri}"}, None]}
        url = await announce(plane, receiver.url, payload)
        assert await receiver.json() == {"text": f"go to {url} now", "n": 3, "list": [{"uri": url}, None]}


async def test_without_a_payload_the_webhook_is_told_what_is_asked(plane):
    async with Receiver() as receiver:
        url = await announce(plane, receiver.url)
        body = await receiver.json()
        assert (body["callback_uri"], body["condition"], body["run"]) == (url, "ask", "run")


async def test_a_webhook_that_refuses_or_is_not_there_is_a_failure_in_words(plane):
    async with Receiver(status=500) as receiver:
        with pytest.raises(WebhookFailed, match="it returned status 500"):
            await announce(plane, receiver.url)
    action = await plane.store.get(plane.id("run", "ask"))
    for url, words in (("http://127.0.0.1:1/x", "."), ("file:///etc/passwd", "not an http")):
        hooked = condition()
        hooked.webhook.url = url
        with pytest.raises(WebhookFailed, match=words):
            await plane.control.webhooks.announce(action, hooked)
    assert (await plane.control.records.get(action.id)).phase is not ActionPhase.FAILED
