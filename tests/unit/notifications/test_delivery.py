"""Tests delivering notifications to local mail servers and webhooks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from email import message_from_bytes, policy
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from driven_clock import hurry
from mail_server import Mailbox, mail_server
from memory_store import MemoryStore
from stream_server import tcp_server
from three_nodes import until

from kvorum.core.errors import KvorumError
from kvorum.notifications import Event
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier, configuration
from kvorum.notifications.problems import undelivered
from kvorum.notifications.senders import DEADLINE_S, Senders
from kvorum.notifications.service import full_name
from kvorum.notifications.states import KEY, TargetStates, published
from kvorum.notifications.waiting import MAX_USERS_MAILS, Waiting
from kvorum.notifications.wording import notification

EVENT = Event("fencing", "error", {"hostname": "n3"}, {"node": "n3"})


class Node:
    """A node that sends notifications. ``now`` is the fake time that decides when a retry is due."""

    def __init__(self, root: Path, config: str = "", private: str = "") -> None:
        self.store = MemoryStore("n1")
        self.config, self.private = config, private
        self.notes: list[str] = []
        self.now = 1_773_435_604.0
        self.sendmail, self.queue = root / "sendmail", root / "queue"
        self.sendmail.write_text(f'#!/bin/sh\necho "$@" > {root}/arguments\ncat > {root}/mail\n')
        self.sendmail.chmod(0o755)
        self.states = TargetStates(root / "states.json", self.store)
        self.deliveries = Deliveries(self.queue, self._send, self.states, self.note, lambda: self.now)
        senders = Senders(self.store, "n1.example.com", self.sendmail)
        self.notifier = Notifier(self.store, senders, self.deliveries, lambda: self.now)

    async def _send(self, waiting: Waiting) -> str:
        return await self.notifier.send(waiting)

    def note(self, text: str, severity: int) -> None:
        self.notes.append(text)

    async def problems(self) -> list[str]:
        return [each.code for each in await undelivered(self.store, self.deliveries.waiting, self.states)]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Notifier]:
        await self.store.write("notifications.cfg", self.config)
        await self.store.write("priv/notifications.cfg", self.private)
        work = asyncio.create_task(self.deliveries.run())
        try:
            yield self.notifier
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)

    async def settled(self, attempts: int | None = None) -> None:
        """Waits until every notification is delivered or was tried ``attempts`` times."""
        async with asyncio.timeout(20):
            while any(attempts is None or entry.attempts < attempts for entry in self.deliveries.waiting) or (
                attempts is None and list(self.queue.iterdir())
            ):
                await asyncio.sleep(0.01)


def relay(port: int, more: str = "") -> str:
    return (
        f"smtp: relay\n\tserver 127.0.0.1\n\tport {port}\n\tmode insecure\n\tfrom-address pve@example.com\n"
        f"\tmailto max@example.com\n\tmailto eva@example.com\n{more}\n"
        "matcher: default-matcher\n\ttarget relay\n"
    )


async def test_a_mail_reaches_all_recipients_by_smtp(tmp_path: Path) -> None:
    box = Mailbox()
    async with mail_server(box) as port:
        node = Node(tmp_path, relay(port))
        async with node.running() as notifier:
            await notifier.notify(EVENT)
            await node.settled()
    [(recipients, mail)] = box.mails
    assert recipients == ["max@example.com", "eva@example.com"]
    assert mail["Subject"] == "Node 'n3' is lost"
    assert mail["From"] == "Kvorum <pve@example.com>"
    assert "n3" in mail.get_content()


async def test_it_waits_for_a_server_that_is_off_also_over_a_restart(tmp_path: Path) -> None:
    box = Mailbox()
    async with mail_server(box) as port:
        pass
    before = Node(tmp_path, relay(port))
    async with before.running() as notifier:
        await notifier.notify(EVENT)
        await notifier.notify(Event("test", "info", {"hostname": "n1"}))
        async with asyncio.timeout(20):
            while not any(entry.attempts for entry in before.deliveries.waiting):
                await asyncio.sleep(0.01)
    assert len(list((tmp_path / "queue").glob("*.json"))) == 2
    async with mail_server(box, port):
        after = Node(tmp_path, relay(port))
        after.now += 11
        async with after.running():
            async with asyncio.timeout(20):
                while len(box.mails) < 2:
                    await asyncio.sleep(0.01)
            await after.settled()
    assert [mail["Subject"] for _, mail in box.mails] == ["Node 'n3' is lost", "Test notification"]
    assert not before.notes + after.notes


async def test_a_withdrawn_notification_is_never_sent_and_others_stay(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.queue.mkdir()
    for event in (EVENT, Event("test", "info", {"hostname": "n1"})):
        await node.notifier.mail(event, ["max@example.com"])
    await node.deliveries.withdraw("fencing")
    assert [each.notification.title for each in node.deliveries.waiting] == ["Test notification"]
    assert len(list(node.queue.glob("*.json"))) == 1


async def test_only_refused_recipients_are_retried(tmp_path: Path) -> None:
    box = Mailbox()
    box.refused = {"eva@example.com"}
    async with mail_server(box) as port:
        node = Node(tmp_path, relay(port))
        async with node.running() as notifier:
            await notifier.notify(EVENT)
            await node.settled(attempts=1)
            box.refused.clear()
            node.now += 11
            await notifier.notify(Event("test", "info"))  # wakes the queue, too
            await node.settled()
    assert [recipients for recipients, _ in box.mails] == [
        ["max@example.com"],
        ["eva@example.com"],
        ["max@example.com", "eva@example.com"],
    ]
    assert box.mails[0][1]["Message-ID"] == box.mails[1][1]["Message-ID"]


async def test_a_silent_server_blocks_no_other_delivery(tmp_path: Path) -> None:
    requested = asyncio.Event()

    async def says_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requested.set()
        await reader.read()

    async with tcp_server(says_nothing) as port:
        node = Node(tmp_path, relay(port))
        async with asyncio.timeout(DEADLINE_S / 2), node.running() as notifier:
            await notifier.notify(EVENT)
            await requested.wait()
            await notifier.notify(EVENT)
    assert len(list(node.queue.glob("*.json"))) == 2


async def test_after_two_days_it_is_given_up_and_noted(tmp_path: Path) -> None:
    async with mail_server(Mailbox()) as port:
        pass
    node = Node(tmp_path, relay(port))
    await node.store.write("notifications.cfg", node.config)
    await node.notifier.notify(EVENT)
    node.now += 48 * 3600
    async with node.running():
        await node.settled()
    [note] = node.notes
    assert "'Node 'n3' is lost' to 'relay' was not delivered within 48 hours" in note


async def test_sendmail_gets_mails_for_root_and_for_a_job(tmp_path: Path) -> None:
    node = Node(tmp_path)
    async with node.running() as notifier:
        await notifier.notify(EVENT)
        await node.settled()
        assert (tmp_path / "arguments").read_text().split()[-3:] == ["root@n1.example.com", "--", "root"]
        assert "\nSubject: Node 'n3' is lost\n" in (tmp_path / "mail").read_text()
        await notifier.mail(EVENT, ["max@example.com"])
        await node.settled()
        assert (tmp_path / "arguments").read_text().split()[-1] == "max@example.com"


@pytest.mark.parametrize(
    ("status", "headers", "reason"),
    [(200, {}, ""), (401, {}, "answered 401"), (302, {"Location": "http://127.0.0.1:1/"}, "redirects")],
)
async def test_a_webhook_is_tested_at_once(
    tmp_path: Path, status: int, headers: dict[str, str], reason: str
) -> None:
    requests: list[tuple[str, str]] = []

    async def answer(request: web.Request) -> web.Response:
        requests.append((request.path, await request.text()))
        return web.Response(status=status, headers=headers)

    app = web.Application()
    app.router.add_post("/{path}", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    url = f"http://127.0.0.1:{runner.addresses[0][1]}/{{{{secrets.path}}}}"
    config = f"webhook: hook\n\tmethod post\n\turl {url}\n\tbody e3sgbWVzc2FnZSB9fQ==\n"
    node = Node(tmp_path, config, "webhook: hook\n\tsecret name=path,value=aW52ZW50ZWQ=\n")
    async with node.running() as notifier:
        if reason:
            with pytest.raises(KvorumError, match=reason) as raised:
                await notifier.test("hook")
            assert "invented" not in str(raised.value)
        else:
            await notifier.test("hook")
    await runner.cleanup()
    [(path, text)] = requests
    assert path == "/invented"
    assert "target 'hook'" in text


async def test_a_missing_address_target_or_sendmail_is_reported(tmp_path: Path) -> None:
    node = Node(tmp_path, "sendmail: nobody\n\tmailto-user max@pve\n")
    async with node.running() as notifier:
        with pytest.raises(KvorumError, match="'max@pve' has no e-mail address"):
            await notifier.test("nobody")
        with pytest.raises(KvorumError, match="'other' does not exist"):
            await notifier.test("other")
        node.sendmail.unlink()
        with pytest.raises(KvorumError, match="install the package 'postfix'"):
            await notifier.test("mail-to-root")


async def test_a_users_own_template_comes_first_unless_it_fails(tmp_path: Path) -> None:
    node = Node(tmp_path)
    folder = "notification-templates/default"
    await node.store.write(f"{folder}/fencing-subject.txt.hbs", "{{node}} is gone from {{fqdn}}")
    await node.store.write(f"{folder}/fencing-body.txt.hbs", "{{#if node}}")
    await node.store.write(f"{folder}/fencing-body.html.hbs", "<b>{{node}}</b>")
    async with node.running() as notifier:
        await notifier.notify(EVENT)
        await node.settled()
    mail = (tmp_path / "mail").read_text()
    assert "Subject: n3 is gone from n1.example.com" in mail
    assert "HA makes sure" in mail
    assert "<b>n3</b>" in mail


async def test_bytes_that_are_no_utf_8_are_delivered(tmp_path: Path) -> None:
    node = Node(tmp_path)
    odd = b"caf\xe9".decode("utf-8", "surrogateescape")
    async with node.running() as notifier:
        await notifier.notify(Event("fencing", "error", {"hostname": odd}, {"node": odd}))
        await node.settled()
    mail = message_from_bytes((tmp_path / "mail").read_bytes(), policy=policy.default)
    assert mail["Subject"] == "Node 'café' is lost"


def test_the_full_name_is_found_without_a_name_server(tmp_path: Path) -> None:
    hosts = tmp_path / "hosts"
    assert full_name("n1", hosts) == "n1"
    hosts.write_text("127.0.0.1 localhost\n192.0.2.1 n11.example.com n1.example.com n1 # n1.other\n")
    assert full_name("n1", hosts) == "n1.example.com"


async def test_a_notification_that_arrives_while_the_queue_is_loaded_is_sent_once(tmp_path: Path) -> None:
    sent: list[Waiting] = []

    async def send(entry: Waiting) -> str:
        sent.append(entry)
        return ""

    class Slow(Deliveries):
        async def _write_file(self, entry: Waiting) -> None:
            await super()._write_file(entry)
            work.append(asyncio.create_task(self.run()))
            await asyncio.wait(work, timeout=0.2)  # time in which the file could be loaded and sent

    work: list[asyncio.Task[None]] = []
    node = Node(tmp_path, relay(25))
    await node.store.write("notifications.cfg", node.config)
    node.deliveries = Slow(node.queue, send, node.states, node.note, lambda: node.now)
    notifier = Notifier(
        node.store, Senders(node.store, "n1", node.sendmail), node.deliveries, lambda: node.now
    )
    await notifier.notify(EVENT)
    await node.settled()
    work[0].cancel()
    await asyncio.gather(*work, return_exceptions=True)
    assert len(sent) == 1


@pytest.mark.parametrize(
    ("mode", "error"),
    [
        ("TLS", "can't use '127.0.0.1'"),
        ("StartTLS", "STARTTLS extension not supported"),
        ("ssl", "target 'relay' has the unknown mode 'ssl'; set it to tls, starttls or insecure"),
    ],
)
async def test_a_mode_written_by_hand_never_sends_in_clear_text(
    tmp_path: Path, mode: str, error: str
) -> None:
    box = Mailbox()
    async with mail_server(box) as port:  # it offers no encryption
        with pytest.raises(KvorumError, match=error):
            await send_in_mode(tmp_path, port, mode)
    assert not box.mails


async def test_the_mode_insecure_may_have_any_letter_case(tmp_path: Path) -> None:
    box = Mailbox()
    async with mail_server(box) as port:
        await send_in_mode(tmp_path, port, "Insecure")
    assert len(box.mails) == 1


async def send_in_mode(root: Path, port: int, mode: str) -> None:
    """Sends one mail to the local mail server at ``port``, without the queue."""
    store = MemoryStore("n1")
    await store.write("notifications.cfg", relay(port).replace("mode insecure", f"mode {mode}"))
    message, _ = notification(EVENT, 0, lambda name: None, {})
    senders = Senders(store, "n1.example.com", root / "sendmail")
    await senders.send(configuration(store).targets["relay"], message, "1")


@pytest.mark.filterwarnings("ignore:Session.login_data")
async def test_a_refused_login_pauses_the_target_until_it_is_changed(tmp_path: Path) -> None:
    box = Mailbox()
    async with mail_server(box) as port:
        settings = relay(port, "\tusername pve\n"), "smtp: relay\n\tpassword wrong\n"
        before = Node(tmp_path, *settings)
        async with before.running() as notifier:
            await notifier.notify(EVENT)
            await until(lambda: b"refuses the login" in b"".join(before.store.published(KEY).values()))
        node = Node(tmp_path, *settings)  # the pause outlasts a restart
        node.now += 3600
        async with node.running() as notifier:
            await notifier.notify(EVENT)
            await until(lambda: any(each["relay"].queued == 2 for each in published(node.store).values()))
            assert await node.problems() == ["notification-target-paused"]
            await node.store.write("priv/notifications.cfg", "smtp: relay\n\tpassword right\n")
            await node.settled()
    assert box.logins == [b"wrong", b"right", b"right"]
    assert len(box.mails) == 2
    assert [note.partition(":")[0] for note in before.notes] == ["notification target 'relay' is paused"]
    assert not await node.problems()


async def test_a_permanent_refusal_is_noted_and_not_repeated(tmp_path: Path) -> None:
    box = Mailbox()
    box.unknown = {"eva@example.com"}
    async with mail_server(box) as port:
        node = Node(tmp_path, relay(port))
        async with node.running() as notifier:
            await notifier.notify(EVENT)
            await node.settled()
            assert "does not reach eva@example.com" in node.notes.pop()
            box.unknown.add("max@example.com")
            await notifier.notify(EVENT)
            await node.settled(attempts=1)
            assert "550 no such user" in node.notes.pop()
            assert await node.problems() == ["notification-undelivered"]
            box.unknown.clear()
            node.now += 48 * 3600
            hurry()
            await node.settled()
    assert [recipients for recipients, _ in box.mails] == [["max@example.com"]]
    assert "is dropped: '127.0.0.1' refuses all recipients: 550" in node.notes.pop()


async def test_an_international_domain_needs_no_extension_of_the_server(tmp_path: Path) -> None:
    box = Mailbox()
    async with mail_server(box) as port:
        node = Node(tmp_path, relay(port).replace("example.com", "straße.example"))
        async with node.running() as notifier:
            await notifier.test("relay")
    assert box.mails[0][0] == ["max@xn--strae-oqa.example", "eva@xn--strae-oqa.example"]


@asynccontextmanager
async def chat(texts: list[str], limit: list[int]) -> AsyncIterator[str]:
    """Yields the configuration for a service that refuses messages of more than ``limit[0]`` characters."""

    async def answer(request: web.Request) -> web.Response:
        if len(text := await request.text()) > limit[0]:
            return web.Response(status=400, text=f"Must be {limit[0]} or fewer in length.")
        texts.append(text)
        return web.Response()

    app = web.Application()
    app.router.add_post("/", answer)
    async with TestServer(app) as server:
        target = f"webhook: chat\n\tmethod post\n\turl {server.make_url('/')}\n\tbody {{{{message}}}}\n"
        yield f"{target}\nmatcher: default-matcher\n\ttarget chat\n"


async def test_a_message_that_is_too_long_is_shortened_or_else_kept(tmp_path: Path) -> None:
    texts: list[str] = []
    limit, long = [2000], Event("quorum-lost", "error", {}, {"reason": "x" * 5000})
    async with chat(texts, limit) as config:
        node = Node(tmp_path, config)
        async with node.running() as notifier:
            await notifier.notify(long)
            await node.settled()
            assert texts.pop().endswith("shortened, because the service refused the whole message")
            assert "cut to 1700 characters, because the server answered 400" in node.notes.pop()
            limit[0] = 100
            await notifier.notify(long)
            await node.settled(attempts=1)
            assert node.states["chat"].error.endswith("400 Bad Request: Must be 100 or fewer in length.")
            limit[0] = 9000
            passed_elsewhere = b'{"chat": {"test_time": 1}}'
            node.store.publish_for("n2", KEY, passed_elsewhere)
            await node.settled()
    assert ["x" * 5000 in text for text in texts] == [True]


async def test_a_notification_without_a_target_leaves_a_line(tmp_path: Path) -> None:
    node = Node(tmp_path, "matcher: default-matcher\n\ttarget opps\n")
    async with node.running() as notifier:
        await notifier.notify(EVENT)
    [note] = node.notes
    assert "reaches no target: matcher 'default-matcher' names the target 'opps'" in note


async def test_the_mails_of_users_leave_room_for_other_notifications(tmp_path: Path) -> None:
    node = Node(tmp_path)
    for _ in range(MAX_USERS_MAILS + 1):
        await node.notifier.mail(EVENT, ["tenant@example.com"])
    await node.notifier.mail(Event("fencing", "error", {"job-id": "nightly"}), ["admin@example.com"])
    await node.notifier.notify(EVENT)
    assert len(node.deliveries.waiting) == MAX_USERS_MAILS + 2
    assert ["to 'tenant@example.com' was dropped" in note for note in node.notes] == [True]


async def test_the_untouched_built_in_target_rests_without_a_mail_server(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.sendmail.unlink()
    async with node.running() as notifier:
        await notifier.notify(EVENT)
        assert not node.deliveries.waiting and await node.problems() == []
        assert ["reaches no target: this node has no mail server" in note for note in node.notes] == [True]
