"""A server on loopback that stands in for ntfy, Telegram, Discord, Slack and a plain webhook.

It refuses what each service's documentation forbids, and keeps the text that a reader would see.
"""

from __future__ import annotations

import contextlib
import html
import json
import re
from collections.abc import AsyncIterator
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestServer

TOPIC, CHAT, TOKEN = "kvorum-x7Qp2m", "-100123", "123456:ABC-def_1234"


def _require(condition: object, error: str) -> None:
    if not condition:
        raise web.HTTPBadRequest(text=error)


def _length(text: str) -> int:
    return len(text.encode("utf-16-le")) // 2


class ChatServices:
    """``shown`` has the service and the text of each message. ``hooked`` has the plain webhook's bodies."""

    def __init__(self) -> None:
        self.url = ""
        self.shown: list[tuple[str, str]] = []
        self.hooked: list[Any] = []
        self.refusals = 0

    def values(self, preset: str) -> dict[str, str]:
        """Returns the parameters with which a preset reaches this server."""
        return {
            "ntfy": {"server": self.url, "topic": TOPIC},
            "telegram": {"server": self.url, "token": TOKEN, "chat": CHAT},
            "discord": {"url": f"{self.url}/api/webhooks/42/discord-key"},
            "slack": {"url": f"{self.url}/services/T01/B02/slack-key"},
        }[preset]

    async def handle(self, request: web.Request) -> web.Response:
        try:
            _require(request.content_type == "application/json", "no JSON")
            content = json.loads(data := await request.read())
            if request.path == "/hook":
                self.hooked.append(content)
            else:
                self.shown.append(self._read(request, data, content))
        except web.HTTPException:
            self.refusals += 1
            raise
        return web.Response(text="ok")

    def _read(self, request: web.Request, data: bytes, content: dict[str, Any]) -> tuple[str, str]:
        if request.path == "/":
            _require(re.fullmatch(r"[-_A-Za-z0-9]{1,64}", content["topic"]), "topic invalid")
            _require(len(data) <= 8192 and len(content["message"].encode()) <= 4096, "message too large")
            _require(content["priority"] in range(1, 6) and not content.get("markdown"), "invalid")
            return "ntfy", f"{content['title']}\n\n{content['message']}"
        if request.path.endswith("/sendMessage"):
            if request.path != f"/bot{TOKEN}/sendMessage":
                raise web.HTTPUnauthorized(text='{"ok":false,"error_code":401,"description":"Unauthorized"}')
            _require(content["chat_id"] == CHAT, "Bad Request: chat not found")
            _require(1 <= _length(content["text"]) <= 4096, "Bad Request: message is too long")
            _require("parse_mode" not in content, "Bad Request: can't parse entities")
            return "telegram", content["text"]
        if request.path == "/api/webhooks/42/discord-key":
            _require(1 <= _length(text := content["content"]) <= 2000, "Must be 2000 or fewer in length.")
            _require(content["allowed_mentions"] == {"parse": []}, "the text could ping everyone")
            _require(request.query["wait"] == "true", "a lost message would go unnoticed")
            _require(not re.search(r"[*_~`|<\[]", re.sub(r"\\.", "", text)), "the text has markup")
            return "discord", re.sub(r"\\(.)", r"\1", text)
        if request.path == "/services/T01/B02/slack-key":
            _require(1 <= _length(text := content["text"]) <= 4000, "msg_too_long")
            _require(not re.search(r"[<>]|&(?!amp;|lt;|gt;)", text) and not content["mrkdwn"], "markup")
            return "slack", html.unescape(text)
        raise web.HTTPNotFound


@contextlib.asynccontextmanager
async def chat_services() -> AsyncIterator[ChatServices]:
    """Yields the running services."""
    services, app = ChatServices(), web.Application()
    app.router.add_post("/{path:.*}", services.handle)
    async with TestServer(app, host="127.0.0.1") as server:
        services.url = f"http://127.0.0.1:{server.port}"
        yield services
