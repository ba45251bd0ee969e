"""Tests the presets and the default body of a webhook, against servers that enforce the services' formats."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from chat_services import chat_services
from mail_server import Mailbox, mail_server
from memory_store import MemoryStore
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, Services
from kvorum.core.errors import ParameterError
from kvorum.notifications import presets, webhook
from kvorum.notifications.choosing import Question, answer
from kvorum.notifications.configuration import Configuration
from kvorum.notifications.errors import LoginRefused
from kvorum.notifications.methods import endpoints
from kvorum.notifications.methods.presets import NewTarget, add
from kvorum.notifications.model import Notification
from kvorum.notifications.notifier import configuration
from kvorum.notifications.senders import Senders

MARKUP = '<!channel> @everyone *a* _b_ `c` [d](http://e.example) &amp; "f" \\ {{secrets.token}} ö 🎉'
FAILED = Notification("Backup failed", "No space left", "error", 1_773_435_604, {"type": "vzdump"})


class Node:
    def __init__(self) -> None:
        self.store = MemoryStore("n1")

    async def add(self, preset: str, **values: Any) -> None:
        context = Context(self.store, Services(), Identity("root@pam"), Everything())
        await add(context, NewTarget(name="phone", preset=preset, **values))

    async def send(self, notification: Notification) -> str:
        senders = Senders(self.store, "n1.example.com", Path("/nonexistent"))
        return await senders.send(configuration(self.store).targets["phone"], notification, "1")

    @property
    def text(self) -> str:
        file = self.store.read("notifications.cfg")
        return file.text if file else ""


@pytest.mark.parametrize("preset", presets.POSTS)
async def test_a_service_shows_any_text_as_it_is_and_takes_a_long_one_at_once(preset: str) -> None:
    async with chat_services() as services:
        await (node := Node()).add(preset, **services.values(preset))
        await node.send(Notification(MARKUP, MARKUP, "error", 0, {}))
        assert services.shown == [(preset, f"{MARKUP}\n\n{MARKUP}")]
        for filler in ("x", "🎉", "<", "\\", "\n\x01", "_&"):
            await node.send(Notification("ö" * 300, f"start{filler * 9000}end", "info", 0, {}))
            assert "start" in services.shown[-1][1] and services.shown[-1][1].endswith(presets.CUT)
        await node.send(Notification("Title", "", "unknown", 0, {}))
        assert services.refusals == 0
    public = node.text.replace(services.url, "")
    assert not any(word in public for word in ("-key", "ABC", "x7Qp2m"))


async def test_the_public_services_are_the_defaults() -> None:
    for preset, values, url in (
        ("ntfy", {"topic": "a", "token": "tk_1"}, "https://ntfy.sh/"),
        ("telegram", {"token": "1:a", "chat": "@news"}, "https://api.telegram.org/bot1:a/sendMessage"),
        (
            "discord",
            {"url": (hook := "https://discord.com/api/webhooks/1/a?thread_id=7")},
            f"{hook}&wait=true",
        ),
    ):
        await (node := Node()).add(preset, **values)
        request = webhook.request(configuration(node.store).targets["phone"], FAILED)  # it is never sent
        assert request.url == url
        assert request.headers.get("Authorization") == ("Bearer tk_1" if preset == "ntfy" else None)


async def test_a_test_makes_the_phone_ring_but_other_information_does_not() -> None:
    await (node := Node()).add("ntfy", topic="a")
    target = configuration(node.store).targets["phone"]
    for type, priority in (("test", 3), ("node-back", 3), ("vzdump", 2)):  # no banner below 3
        request = webhook.request(target, Notification("Hello", "", "info", 0, {"type": type}))
        assert json.loads(request.body or b"")["priority"] == priority


async def test_mail_needs_only_an_address_a_server_and_a_password() -> None:
    values = {"mailto": "max@example.com", "server": "127.0.0.1", "password": "right"}
    await (node := Node()).add("mail", **values)
    assert "\tmode starttls\n" in node.text and "right" not in node.text
    assert presets.PRESETS["mail"].target({**values, "port": "465"}).settings["mode"] == "tls"
    async with mail_server(box := Mailbox()) as port:
        await node.add("mail", **values, port=port, mode="insecure", replace=True)
        await node.send(FAILED)
    [(recipients, mail)] = box.mails
    assert (recipients, mail["From"], box.logins) == (
        ["max@example.com"],
        "Kvorum <max@example.com>",
        [b"right"],
    )


async def test_a_new_target_gets_problems_and_takes_its_matcher_along_when_removed() -> None:
    await (node := Node()).add("ntfy", topic="a")
    assert "phone" in answer(Question(node.text, FAILED))
    assert "phone" not in answer(Question(node.text, Notification("Backup done", "", "info", 0, {})))
    assert (
        endpoints._without_target(configuration(node.store), "phone", "webhook").file.render().strip() == ""
    )
    await (node := Node()).add("ntfy", topic="a", problems=False)
    await node.add("ntfy", topic="b", replace=True)
    assert "phone" not in answer(Question(node.text, FAILED))


async def test_a_wrong_token_is_a_refused_login_until_it_is_replaced() -> None:
    async with chat_services() as services:
        values = services.values("telegram")
        await (node := Node()).add("telegram", **values | {"token": "1:wrong"}, comment="mine")
        with pytest.raises(LoginRefused):
            await node.send(FAILED)
        await node.add("telegram", **values, replace=True)
        await node.send(FAILED)
    assert len(services.shown) == 1 and "comment mine" in node.text


@pytest.mark.parametrize(
    ("preset", "values", "wrong"),
    [
        ("ntfy", {}, "topic"),
        ("ntfy", {"topic": "hush hush"}, "topic"),
        ("ntfy", {"topic": "a", "server": "https://me:hush@ntfy.example.com"}, "server"),
        ("ntfy", {"topic": "a", "server": "https://ntfy.example.com:99999"}, "server"),
        ("ntfy", {"topic": "a", "chat": "1"}, "chat"),
        ("telegram", {"token": "hush", "chat": "1"}, "token"),
        ("discord", {"url": "https://discord.com/channels/1/hush"}, "url"),
        ("slack", {"url": "hooks.slack.com/services/hush"}, "url"),
        ("mail", {"mailto": "max", "server": "a"}, "mailto"),
        ("mail", {"mailto": "max@example.com", "server": "smtp.example.com:587"}, "server"),
    ],
)
async def test_a_wrong_value_is_named_but_not_repeated(preset: str, values: Any, wrong: str) -> None:
    with pytest.raises(ParameterError) as error:
        await (node := Node()).add(preset, **values)
    assert list(error.value.errors) == [wrong] and "hush" not in str(error.value) and node.text == ""


def body_of(options: str) -> bytes | None:
    target = Configuration.parse(f"webhook: hook\n\t{options}\n").targets["hook"]
    return webhook.request(target, FAILED).body


def test_a_webhook_without_a_body_sends_the_notification_in_its_content_type() -> None:
    url = "url https://hook.example/{{secrets.message}}"
    assert json.loads(body_of(url) or b"") == {
        "title": "Backup failed", "message": "No space left", "severity": "error", "timestamp": 1_773_435_604,
        "fields": {"type": "vzdump"},
    }  # fmt: skip
    assert body_of(f"{url}\n\theader content-type: text/plain") == b"Backup failed\n\nNo space left"
    form = body_of(f"{url}\n\theader Content-Type: application/x-www-form-urlencoded") or b""
    assert form.startswith(b"title=Backup+failed&message=No+space+left&")


@pytest.mark.parametrize(
    "options",
    [
        "url https://hook.example\n\tmethod get",
        "url https://hook.example?text={{url-encode message}}",
        "url https://hook.example\n\theader X-Message: {{ title }}",
        "url https://hook.example\n\tbody {{! nothing }}",
    ],
)
def test_a_webhook_that_is_complete_without_a_body_gets_none(options: str) -> None:
    assert not body_of(options)
