"""Creates the HTTP requests for webhooks, their presets and Gotify. Does no I/O.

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
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import unquote, urlencode, urlsplit

from msgspec.structs import replace

from kvorum.core import property_string
from kvorum.core.connection_errors import url_secrets
from kvorum.core.errors import KvorumError
from kvorum.notifications import presets
from kvorum.notifications.configuration import Entry
from kvorum.notifications.model import FIELDS, Notification
from kvorum.notifications.templates import TemplateError, check, render

PRIORITIES: Mapping[str, int] = {"info": 1, "notice": 3, "warning": 5, "error": 9, "unknown": 3}
"""Maps severities to Gotify's priorities. Gotify's app makes a sound at 4 to 7, and a louder one above 7."""
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_SECRET_HEADER = re.compile(r"auth|token|key|secret|pass|cookie", re.IGNORECASE)
_SECRET_IN_URL = re.compile(r"[^/?&=#]{12,}")
"""A part of a URL's path or query that is long enough to be a token."""
_WORD_IN_URL = re.compile(r"[^/?&=#]{5,}")
"""The same where the URL itself is the secret. Uptime Kuma's older tokens have only ten characters."""
TEMPLATES = ("url", "header", "body")
"""The options of a webhook that are templates."""
VARIABLES = ("title", "message", "severity", "timestamp", "fields", "secrets")
"""The variables of a webhook's templates."""
_USES_TEXT = re.compile(r"\{\{[^{}]*(?<![\w.-])(?:title|message)\b")
_EXAMPLE = Notification("title", "message", "error", 0, dict.fromkeys(FIELDS, "text"))


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request."""

    method: str
    url: str
    headers: Mapping[str, str]
    body: bytes | None
    secrets: tuple[str, ...] = field(compare=False)
    """The texts to remove from the server's answer, which may repeat parts of the request."""

    def __repr__(self) -> str:
        return f"Request({self.method})"


def request(target: Entry, notification: Notification) -> Request:
    """Returns the request for a target of the type ``webhook`` or ``gotify``. Raises ``KvorumError``."""
    if target.type == "gotify":
        return _gotify(target, notification)
    return (_preset if target.get(presets.OPTION) else _webhook)(target, notification)


def bare_request(url: str) -> Request:
    """Returns a request that only fetches a URL. Raises ``KvorumError``."""
    check_url(url)
    parts = urlsplit(url)
    words = map(unquote, _WORD_IN_URL.findall(f"{parts.path}?{parts.query}"))
    return Request("GET", url, {}, None, (*url_secrets(url), *words))


def shortened(notification: Notification, length: int) -> Notification:
    """Returns the notification with a message of at most ``length`` characters, which says if it was cut."""
    if len(notification.message) <= length:
        return notification
    note = "\n… shortened, because the service refused the whole message"
    return replace(notification, message=notification.message[: length - len(note)] + note)


def template_warnings(key: str, value: str, secrets: Collection[str] | None) -> list[str]:
    """Returns a sentence for each variable that is always empty in a ``url``, a ``header`` or a ``body``.

    ``secrets`` has the names of the target's secrets, or is ``None`` if they are unknown. Raises
    ``ValueError`` if the template has an error.
    """
    name, template = _parse_lenient(value) if key == "header" else ("", value)
    template = _decoded_or_plain(template) if key == "body" else template
    if key == "header" and not _TOKEN.fullmatch(name):
        raise ValueError("the name is not valid; write name=NAME,value=BASE64")
    known = {**dict.fromkeys(VARIABLES), "fields": FIELDS, "secrets": secrets}
    try:
        unknown = check(template, known)
        render(template, _values(_EXAMPLE, dict.fromkeys(secrets or (), "")))
    except TemplateError as error:
        raise ValueError(f"the template has an error in {error}") from None
    return [f"the variable '{variable}' does not exist, so it is always empty" for _, variable in unknown]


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


def _preset(target: Entry, notification: Notification) -> Request:
    name, secrets = target.get(presets.OPTION), dict(map(_parse_lenient, target.secrets()))
    if name not in presets.POSTS:
        raise KvorumError(f"this version of Kvorum has no preset '{name}'; add the target again")
    try:
        post = presets.POSTS[name](notification, secrets)
    except KeyError as error:
        raise KvorumError(f"the target lacks its secret {error}; enter its values again") from None
    url = target.get("url").rstrip("/") + post.path
    check_url(url)
    headers = {"Content-Type": "application/json", **post.headers}
    data = json.dumps(post.content, ensure_ascii=False).encode()
    return Request("POST", url, headers, data, (*secrets.values(), *_plain_secrets(url, headers)))


def _needs_default_body(target: Entry) -> bool:
    """A URL or a header that carries the text needs no body. With ntfy, a body would replace that text."""
    templates = (target.get("url"), *(_parse_lenient(text)[1] for text in target.all("header")))
    is_get = target.get("method").lower() == "get"
    return not (is_get or any(_USES_TEXT.search(template) for template in templates))


def _default_body(notification: Notification, content_type: str) -> str:
    """Returns the notification as JSON, as a form or as plain text, whichever ``content_type`` asks for."""
    values = {name: getattr(notification, name) for name in ("title", "message", "severity", "timestamp")}
    if "json" in content_type:
        return json.dumps({**values, "fields": notification.fields}, ensure_ascii=False)
    if "x-www-form-urlencoded" in content_type:
        return urlencode({**values, **notification.fields})
    return f"{notification.title}\n\n{notification.message}"


def _webhook(target: Entry, notification: Notification) -> Request:
    secrets = dict(map(_parse_lenient, target.secrets()))
    values = _values(notification, secrets)
    try:
        url = render(target.get("url"), values)
        headers = {
            name: " ".join(render(value, values).split())
            for name, value in map(_parse_lenient, target.all("header"))
        }
        body = render(_decoded_or_plain(target.get("body")), values) if target.get("body") else None
    except TemplateError as error:
        raise KvorumError(f"the template has an error: {error.cause}") from None
    if invalid := next((name for name in headers if not _TOKEN.fullmatch(name)), None):
        raise KvorumError(f"'{invalid}' is not a valid header name")
    check_url(url)
    if body is None and _needs_default_body(target):
        key = next((name for name in headers if name.lower() == "content-type"), "Content-Type")
        body = _default_body(notification, headers.setdefault(key, "application/json").lower())
    data = None if body is None else body.encode()
    hidden = (*secrets.values(), *_plain_secrets(url, headers))
    return Request(target.get("method", "post").upper(), url, headers, data, hidden)


def _values(notification: Notification, secrets: Mapping[str, str]) -> dict[str, object]:
    return {name: secrets if name == "secrets" else getattr(notification, name) for name in VARIABLES}


def _plain_secrets(url: str, headers: Mapping[str, str]) -> Iterator[str]:
    """Yields the texts that look like secrets, for people who write a token right into a URL or a header."""
    parts = urlsplit(url)
    yield from url_secrets(url)
    yield from map(unquote, _SECRET_IN_URL.findall(f"{parts.path}?{parts.query}"))
    yield from (value.rpartition(" ")[2] for name, value in headers.items() if _SECRET_HEADER.search(name))


def _gotify(target: Entry, notification: Notification) -> Request:
    server, token = target.get("server").rstrip("/"), next(iter(target.secrets()), "")
    check_url(server)
    content = {
        "title": notification.title,
        "message": notification.message,
        "priority": PRIORITIES.get(notification.severity, 3),
    }
    headers = {"Content-Type": "application/json", "X-Gotify-Key": token}
    data = json.dumps(content).encode()
    return Request("POST", f"{server}/message", headers, data, (token, *url_secrets(server)))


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
