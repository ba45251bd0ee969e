"""Defines the presets, which set up a target for a known service from a few values. Does no I/O.

    type, settings, secrets = PRESETS["ntfy"].target({"topic": "kvorum-7f3a"})

A preset for a chat or push service is stored as a webhook with the option ``kvorum-preset``. Its ``url`` has
only the server, and all that allows posting is among its secrets. ``Preset.post`` writes the requests,
because templates can't count and escape text in the way that each service needs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple
from urllib.parse import parse_qsl, urlencode, urlsplit

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.notifications.model import Notification

OPTION = "kvorum-preset"
PresetName = Literal["ntfy", "telegram", "discord", "slack", "mail"]
Values = Mapping[str, str]
CUT = "\n… shortened"


@dataclass(frozen=True, slots=True)
class Input:
    """A value that a preset asks for."""

    name: str
    pattern: str
    example: str
    required: bool = True
    secret: bool = False
    default: str = ""


class Target(NamedTuple):
    """A target as a preset sets it up. The secrets are plain text, by name."""

    type: str
    settings: Values
    secrets: Values


@dataclass(frozen=True, slots=True)
class Post:
    """A request with a JSON body. ``path`` follows the target's ``url``."""

    path: str
    content: Mapping[str, object]
    headers: Values = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Preset:
    """A service. ``post`` gets a notification and the target's secrets; mail has none."""

    name: PresetName
    inputs: tuple[Input, ...]
    set_up: Callable[[Values], Target]
    post: Callable[[Notification, Values], Post] | None = None

    def target(self, given: Values) -> Target:
        """Returns the target for the user's values. Raises ``ParameterError``, which quotes no value."""
        names = [each.name for each in self.inputs]
        if others := sorted(given.keys() - set(names)):
            raise ParameterError(dict.fromkeys(others, f"the preset {self.name} takes {', '.join(names)}"))
        values = {each.name: given.get(each.name) or each.default for each in self.inputs}
        for each in self.inputs:
            if each.required and not values[each.name]:
                error = ParameterError({each.name: f"is missing; the preset {self.name} needs it"})
                raise error.because(ErrorCode.PARAMETER_MISSING)
            if values[each.name] and not re.fullmatch(each.pattern, values[each.name], re.ASCII):
                error = ParameterError({each.name: f"is not valid; it looks like {each.example}"})
                raise error.because(ErrorCode.WRONG_FORM, example=each.example)
        type, settings, secrets = self.set_up({name: value for name, value in values.items() if value})
        if self.post is not None:
            settings = {"method": "post", **settings, OPTION: self.name}
        return Target(type, settings, secrets)


def _fit(text: str, limit: int, size: Callable[[str], int], escape: Callable[[str], str] = str) -> str:
    """Returns the escaped text with a ``size`` of at most ``limit``. No cut falls inside an escape."""
    pieces = [escape(character) for character in text[: limit + 1]]
    if size(whole := "".join(pieces)) <= limit:
        return whole
    room, kept = limit - size(CUT), []
    for piece in pieces:
        if (room := room - size(piece)) < 0:
            break
        kept.append(piece)
    return "".join(kept) + CUT


def _utf16_units(text: str) -> int:
    """The strictest way in which a service may count characters."""
    return len(text.encode("utf-16-le")) // 2


def _json_bytes(text: str) -> int:
    return len(json.dumps(text, ensure_ascii=False).encode()) - 2


def _whole_text(notification: Notification) -> str:
    return f"{notification.title}\n\n{notification.message}".strip() or "Notification"


def _at_server(values: Values) -> Target:
    secrets = {name: value for name, value in values.items() if name != "server"}
    return Target("webhook", {"url": values["server"].rstrip("/")}, secrets)


def _at_secret_url(values: Values) -> Target:
    parts = urlsplit(values["url"])
    path = f"{parts.path}?{parts.query}" if parts.query else parts.path
    return Target("webhook", {"url": f"{parts.scheme}://{parts.netloc}"}, {"path": path})


def _ntfy(notification: Notification, secrets: Values) -> Post:
    """docs.ntfy.sh/publish: JSON goes to the server's root. A message has up to 4,096 bytes."""
    # Below priority 3, a phone shows no banner.
    is_awaited = notification.fields.get("type") in ("test", "node-back", "quorum-back")
    content = {
        "topic": secrets["topic"],
        "title": _fit(notification.title, 250, _json_bytes).replace("\n", " "),
        "message": _fit(notification.message.strip() or notification.title, 4000, _json_bytes),
        "priority": 3 if is_awaited else {"info": 2, "error": 4}.get(notification.severity, 3),
    }
    return Post("/", content, {"Authorization": f"Bearer {secrets['token']}"} if "token" in secrets else {})


def _telegram(notification: Notification, secrets: Values) -> Post:
    """The Bot API's sendMessage takes 4,096 characters. Without ``parse_mode``, they are plain text."""
    content = {
        "chat_id": secrets["chat"],
        "text": _fit(_whole_text(notification), 4096, _utf16_units),
        "link_preview_options": {"is_disabled": True},
    }
    return Post(f"/bot{secrets['token']}/sendMessage", content)


def _discord(notification: Notification, secrets: Values) -> Post:
    """Execute Webhook takes 2,000 characters of Markdown. ``wait`` makes it report a lost message."""

    def escape(character: str) -> str:
        return f"\\{character}" if character in "\\*_~`|<>[]#-" else character

    path, _, query = secrets["path"].partition("?")
    content = {
        "content": _fit(_whole_text(notification), 2000, _utf16_units, escape),
        "allowed_mentions": {"parse": []},
        "flags": 4,  # SUPPRESS_EMBEDS: no previews of links
    }
    return Post(f"{path}?{urlencode({**dict(parse_qsl(query)), 'wait': 'true'})}", content)


def _slack(notification: Notification, secrets: Values) -> Post:
    """An incoming webhook splits a text above 4,000 characters. ``<`` would begin a mention or a link."""
    entities = {"&": "&amp;", "<": "&lt;", ">": "&gt;"}
    text = _fit(_whole_text(notification), 4000, _utf16_units, lambda each: entities.get(each, each))
    return Post(secrets["path"], {"text": text, "mrkdwn": False, "unfurl_links": False})


def _mail(values: Values) -> Target:
    """Most providers take mail on port 587 (RFC 6409), from the address that logs in."""
    mailto, password = values["mailto"], values.get("password")
    username = values.get("username", mailto if password else "")
    settings = {
        "server": values["server"],
        "mode": values.get("mode", "tls" if values.get("port") == "465" else "starttls"),
        "port": values.get("port", ""),
        "username": username,
        "from-address": username if re.fullmatch(_ADDRESS, username) else mailto,
        "mailto": mailto,
    }
    secrets = {"password": password} if password else {}
    return Target("smtp", {key: value for key, value in settings.items() if value}, secrets)


_HOST = r"(?:[\w-]+(?:\.[\w-]+)*\.?|\[[0-9a-fA-F:]+\])"
_ORIGIN = rf"https?://{_HOST}(?::\d{{1,5}})?"
_SERVER = rf"{_ORIGIN}(?:/[\w.~/-]*)?"
_ADDRESS = r"[\w+=][\w.+=-]*@[^\s@,;<>\"'()|\\]+"
_NTFY, _TELEGRAM = "https://ntfy.sh", "https://api.telegram.org"
_PRESETS = (
    Preset(
        "ntfy",
        (
            Input("topic", r"[\w-]{1,64}", "kvorum-x7Qp2m", secret=True),
            Input("server", _SERVER, "https://ntfy.example.com", required=False, default=_NTFY),
            Input("token", r"[!-~]+", "tk_AgQdq7mVBoFD37", required=False, secret=True),
        ),
        _at_server,
        _ntfy,
    ),
    Preset(
        "telegram",
        (
            Input("token", r"\d+:[\w-]+", "123456:ABC-DEF1234ghIkl", secret=True),
            Input("chat", r"-?\d+|@\w+", "123456789"),
            Input("server", _SERVER, _TELEGRAM, required=False, default=_TELEGRAM),
        ),
        _at_server,
        _telegram,
    ),
    Preset(
        "discord",
        (
            Input(
                "url",
                rf"{_ORIGIN}/api/(?:v\d+/)?webhooks/\d+/[\w-]+(?:\?[\w=&]*)?",
                "https://discord.com/api/webhooks/123/TOKEN",
                secret=True,
            ),
        ),
        _at_secret_url,
        _discord,
    ),
    Preset(
        "slack",
        (Input("url", rf"{_ORIGIN}(?:/[\w-]+)+", "https://hooks.slack.com/services/T0/B0/KEY", secret=True),),
        _at_secret_url,
        _slack,
    ),
    Preset(
        "mail",
        (
            Input("mailto", _ADDRESS, "you@example.com"),
            Input("server", r"[^\s/@:]+|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*", "smtp.example.com"),
            Input("password", r".+", "secret", required=False, secret=True),
            Input("username", r".+", "you@example.com", required=False),
            Input("port", r"\d+", "587", required=False),
            Input("mode", r"starttls|tls|insecure", "starttls", required=False),
        ),
        _mail,
    ),
)
PRESETS: Mapping[str, Preset] = {preset.name: preset for preset in _PRESETS}
POSTS: Mapping[str, Callable[[Notification, Values], Post]] = {
    each.name: each.post for each in _PRESETS if each.post
}
"""The values that a webhook's ``kvorum-preset`` can have, each with the function that writes its requests."""
