"""What is told of a run that has ended, to whom, and in which words: the notification rules of its specification.

Pure: a rule and the run's end go in, a call or a mail comes out. The variables are those of the SDK's `flyte.notify`.
"""

from __future__ import annotations

import email.message
import email.utils
import html
import json
import re
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote, urlsplit

import msgspec
from flyteidl2.notification.definition_pb2 import HttpMethod
from flyteidl2.task.run_pb2 import InlineRule

from wingbeat.control.notifications.outgoing import with_texts
from wingbeat.control.notifications.teams import for_receiver
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.resources import TERMINAL_PHASES, ActionPhase, ActionRecord

VARIABLES = ("Run.Org", "Run.Project", "Run.Domain", "Run.Name", "Phase", "Error")
_VARIABLE = re.compile(r"\{\{-?\s*(.*?)\s*-?\}\}", re.DOTALL)
_NO_HTML = "No HTML body"
"""What the SDK sends where a mail has none: the field may not be empty."""


class Call(msgspec.Struct, frozen=True):
    """An HTTP request."""

    method: str
    url: str
    headers: dict[str, str]
    body: bytes

    @property
    def where(self) -> str:
        """For people: the rest of a webhook's address often is a secret."""
        return urlsplit(self.url).hostname or "a webhook"


class Mail(msgspec.Struct, frozen=True):
    to: tuple[str, ...]
    cc: tuple[str, ...]
    bcc: tuple[str, ...]
    subject: str
    text: str
    html: str = ""

    @property
    def where(self) -> str:
        return ", ".join((*self.to, *self.cc, *self.bcc))

    def message(self, sender: str) -> email.message.EmailMessage:
        message = email.message.EmailMessage()
        message["From"], message["To"], message["Subject"] = sender, ", ".join(self.to), self.subject
        message["Date"] = email.utils.formatdate(usegmt=True)
        message["Message-ID"] = email.utils.make_msgid(domain=email.utils.parseaddr(sender)[1].rpartition("@")[2])
        if self.cc:
            message["Cc"] = ", ".join(self.cc)
        message.set_content(self.text)
        if self.html:
            message.add_alternative(self.html, subtype="html")
        return message


def rules_of(run_spec: Any) -> list[Any]:
    """The InlineRules of a RunSpec. One that is only named tells of every end but success, by the delivery of that
    name."""
    if run_spec.notification_rule_name:
        bad = sorted(TERMINAL_PHASES - {ActionPhase.SUCCEEDED, ActionPhase.RECOVERED})
        return [InlineRule(on_phases=bad, delivery_config_name=run_spec.notification_rule_name)]
    return list(run_spec.notification_rules.rules)


def check(rule: Any) -> None:
    """Raises InvalidRequest for what could never be sent, and for variables that there are not."""
    texts: list[str] = []

    def note(text: str, _: Callable[[str], str] = str) -> str:
        texts.append(text)
        return text

    delivery = _delivery(rule.delivery_template, note)
    if isinstance(delivery, Mail):
        try:
            delivery.message("wingbeat")
        except ValueError as error:
            raise InvalidRequest(
                f"an email notification of this run cannot be sent; check its addresses: {error}"
            ) from None
    for text in texts:
        for name in _VARIABLE.findall(text):
            if name.removeprefix(".") not in VARIABLES:
                known = ", ".join(f"{{{{.{known}}}}}" for known in VARIABLES)
                raise InvalidRequest(
                    f"a notification of this run uses the unknown variable {{{{{name}}}}}; available: {known}"
                )


def notice(rule: Any, run: ActionRecord, deliveries: Mapping[str, str], page: str) -> Call | Mail | None:
    """What a rule has to say of the end of `run`, its root action; None for nothing. `deliveries` are the operator's:
    names, and URLs of webhooks or `mailto:` addresses. `page` is where the run can be looked at."""
    if int(run.phase) not in rule.on_phases:
        return None
    error = run.error.message if run.error is not None else run.abort_reason
    phase = run.phase.name.lower()
    if rule.delivery_config_name:
        place = deliveries.get(rule.delivery_config_name)
        if place is None:
            return None
        subject = f"Run {run.id.run} {phase.replace('_', ' ')}"
        text = "\n".join(part for part in (f"{subject} ({run.name})", error, page) if part)
        if place.startswith("mailto:"):
            return Mail(to=(place.removeprefix("mailto:"),), cc=(), bcc=(), subject=subject, text=text)
        body = for_receiver(place, json.dumps({"text": text}).encode())
        return Call("POST", place, {"content-type": "application/json"}, body)
    id = run.id
    values = dict(zip(VARIABLES, (id.org, id.project, id.domain, id.run, phase, error), strict=True))

    def fill(text: str, escape: Callable[[str], str] = str) -> str:
        return _VARIABLE.sub(lambda found: escape(values.get(found[1].removeprefix("."), found[0])), text)

    return _delivery(rule.delivery_template, fill)


def _delivery(template: Any, fill: Callable[..., str]) -> Call | Mail | None:
    """`fill` puts the values into each text, changed to fit the text by its second argument."""
    if template.HasField("email"):
        mail = template.email
        if not mail.HasField("inline"):
            raise InvalidRequest(
                "an email notification of this run uses a provider template, which is not supported; give it a "
                "subject and body"
            )
        return Mail(
            to=_addresses(mail.to),
            cc=_addresses(mail.cc),
            bcc=_addresses(mail.bcc),
            subject=" ".join(fill(mail.inline.subject).split()),
            text=fill(mail.inline.text_template),
            html="" if mail.inline.html_template == _NO_HTML else fill(mail.inline.html_template, html.escape),
        )
    if template.HasField("webhook"):
        hook = template.webhook
        if hook.method not in HttpMethod.values():
            raise InvalidRequest(f"a notification of this run has the unknown HTTP method {hook.method}")
        return Call(
            method=HttpMethod.Name(hook.method or HttpMethod.HTTP_METHOD_POST).removeprefix("HTTP_METHOD_"),
            url=fill(hook.url, lambda value: quote(value, safe="")),
            headers={name: " ".join(fill(value).split()) for name, value in hook.headers.items()},
            body=for_receiver(hook.url, _body(hook.body_template, fill)),
        )
    return None


def _addresses(recipients: Any) -> tuple[str, ...]:
    return tuple(recipient.address for recipient in recipients)


def _body(template: str, fill: Callable[..., str]) -> bytes:
    """JSON stays JSON, whatever an error message has in it."""
    try:
        body = json.loads(template)
    except ValueError:
        return fill(template).encode()
    return json.dumps(with_texts(body, fill)).encode()
