"""Creates the HTTP requests for webhooks and Gotify. Does no I/O.

In notifications.cfg and in the API, a webhook's body, header values and secrets are encoded in base64:
``header name=Content-Type,value=YXBwbGljYXRpb24vanNvbg==``. Someone who edits the file by hand may also write
headers and bodies as plain text.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from kvorum.core import property_string
from kvorum.core.errors import KvorumError
from kvorum.notifications.configuration import Entry
from kvorum.notifications.handlebars import TemplateError, render
from kvorum.notifications.model import Notification

PRIORITIES: Mapping[str, int] = {"info": 1, "notice": 3, "warning": 5, "error": 9, "unknown": 3}
"""Maps severities to Gotify's priorities. Gotify's app makes a sound at 4 to 7, and a louder one above 7."""
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request."""

    method: str
    url: str
    headers: Mapping[str, str]
    body: bytes | None


def request(target: Entry, notification: Notification) -> Request:
    """Returns the request for a target of the type ``webhook`` or ``gotify``. Raises ``KvorumError``."""
    return _gotify(target, notification) if target.type == "gotify" else _webhook(target, notification)


def parse_name_value(text: str) -> tuple[str, str | None]:
    """Parse ``name=NAME[,value=BASE64]``, and return the name and the decoded value (or ``None``).

    Raises ``ValueError`` with a message for the user.
    """
    parts = property_string.parse(text)
    if not parts.get("name") or parts.keys() - {"name", "value"}:
        raise ValueError(f"'{parts.get('name', text)}' needs the form name=NAME,value=BASE64")
    return parts["name"], decoded(parts["value"]) if "value" in parts else None


def decoded(text: str) -> str:
    """Decodes base64 to a string. Raises ``ValueError`` with a message that omits the input."""
    try:
        return base64.b64decode(text, validate=True).decode()
    except (binascii.Error, ValueError):
        raise ValueError("the value is not valid base64; encode it with 'base64 --wrap=0'") from None


def _webhook(target: Entry, notification: Notification) -> Request:
    secrets = {}
    for text in target.secrets():
        name, value = _parse_lenient(text)
        secrets[name] = value
    values = {
        "title": notification.title,
        "message": notification.message,
        "severity": notification.severity,
        "timestamp": notification.timestamp,
        "fields": notification.fields,
        "secrets": secrets,
    }
    try:
        url = render(target.get("url"), values)
        headers = {
            name: " ".join(render(value, values).split())
            for name, value in map(_parse_lenient, target.all("header"))
        }
        body = render(_decoded_or_plain(target.get("body")), values) if target.get("body") else None
    except TemplateError as error:
        raise KvorumError(f"the template has an error: {error}") from None
    if invalid := next((name for name in headers if not _TOKEN.fullmatch(name)), None):
        raise KvorumError(f"'{invalid}' is not a valid header name")
    check_url(url)
    return Request(
        target.get("method", "post").upper(), url, headers, None if body is None else body.encode()
    )


def _gotify(target: Entry, notification: Notification) -> Request:
    server, token = target.get("server").rstrip("/"), next(iter(target.secrets()), "")
    check_url(server)
    content = {
        "title": notification.title,
        "message": notification.message,
        "priority": PRIORITIES.get(notification.severity, 3),
    }
    headers = {"Content-Type": "application/json", "X-Gotify-Key": token}
    return Request("POST", f"{server}/message", headers, json.dumps(content).encode())


def check_url(url: str) -> None:
    """Raise ``KvorumError`` unless ``url`` is an HTTP URL. The error omits the URL to protect secrets."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or any(character.isspace() for character in url):
        raise KvorumError("the URL must have the form https://SERVER/PATH")


def _parse_lenient(text: str) -> tuple[str, str]:
    """Parse a header or secret into its name and value.

    Accepts every form that the API accepts (see ``parse_name_value``). Also accepts two forms that people
    write by hand: ``name=NAME,value=PLAIN_TEXT`` and ``NAME: VALUE``.
    """
    with contextlib.suppress(ValueError):
        name, value = parse_name_value(text)
        return name, value or ""
    if not text.startswith("name="):
        name, _, value = text.partition(":")
        return name.strip(), value.strip()
    name, _, value = text.removeprefix("name=").partition(",value=")
    return name, _decoded_or_plain(value)


def _decoded_or_plain(text: str) -> str:
    try:
        return decoded(text)
    except ValueError:
        return text


def encoded(text: str) -> str:
    """Returns the base64 of a text."""
    return base64.b64encode(text.encode()).decode()


def name_of(text: str) -> str:
    """Returns the name of a header or secret, given as ``name=NAME,value=VALUE`` or as ``NAME: VALUE``."""
    return _parse_lenient(text)[0]


def names(texts: Sequence[str]) -> list[str]:
    """Returns the names of headers or secrets for the API, without their values."""
    return [f"name={name_of(text)}" for text in texts]
