"""Tests the way of root's mail to the notifications, from the mail server's pipe on."""

from __future__ import annotations

import io
import os
import pwd
from email.message import EmailMessage
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.core.errors import KvorumError
from kvorum.notifications import mail, wording
from kvorum.notifications.configuration import Configuration
from kvorum.notifications.model import Event, Notification
from kvorum.notifications.root_mail import aliases, message, receive, setup, spool
from kvorum.notifications.senders import Senders


class Way:
    """The folder between ``receive`` and the daemon, and what comes out of it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.sent: list[Notification] = []
        self.warnings: list[str] = []
        self.daemon = spool.RootMail(
            folder, lambda: "n1", self._notify, self.warnings.append, folder / "sendmail", installed=False
        )

    async def _notify(self, event: Event) -> None:
        self.sent.append(wording.notification(event, 0, lambda name: None, {})[0])

    async def deliver(self, *mails: bytes) -> None:
        for raw in mails:
            stream = io.BytesIO(raw)
            assert receive.main(self.folder, stream) == 0 and stream.read() == b""
        await self.daemon.forward()
        assert list(self.folder.iterdir()) == []


@pytest.fixture
def way(tmp_path: Path) -> Way:
    return Way(tmp_path)


async def test_a_mail_becomes_one_notification(way: Way) -> None:
    await way.deliver(
        b"From root@n1 Tue Dec 29 10:00:00 2026\n"
        b"From: smartd <root@n1>\nSubject: =?iso-8859-1?q?F=E4llt?=\n aus\n"
        b"Content-Type: text/plain; charset=iso-8859-1\nContent-Transfer-Encoding: quoted-printable\n\n"
        b"Ger=E4t {{hostname}}\x1b\r\n"
    )
    (sent,) = way.sent
    assert (sent.title, sent.severity) == ("Fällt aus", "unknown")
    assert sent.fields == {"type": "system-mail", "hostname": "n1"}
    assert sent.message == "Mail to root on node n1, from smartd <root@n1>:\n\nGerät {{hostname}}\n\n"


@pytest.mark.parametrize("charset", ["ANSI_X3.4-1968", "unknown-8bit", "hex", ""])
def test_utf8_is_read_whatever_the_mail_declares(charset: str) -> None:
    parsed = message.parse(f"Subject: Größe\nContent-Type: text/plain; charset={charset}\n\nfällt".encode())
    assert (parsed.subject, parsed.text) == ("Größe", "fällt")


def test_plain_text_is_preferred_and_attachments_are_named() -> None:
    original = EmailMessage()
    original.set_content("plain ä", cte="base64")
    original.add_alternative("<p>rich</p>", subtype="html")
    original.add_attachment(b"\0", maintype="application", subtype="gzip", filename="log.gz")
    assert message.parse(original.as_bytes()).text == "plain ä\n\n[Attachment: log.gz]\n"
    only_html = b"Content-Type: text/html\n\n<style>p{}</style><p>a &amp; b</p>c"
    assert message.parse(only_html).text == "a & b\nc"


def test_a_mail_that_only_claims_to_have_parts_keeps_its_text() -> None:
    assert message.parse(b"Content-Type: multipart/mixed; boundary=x\n\ndisk fails").text == "disk fails"


async def test_oversize_and_malformed_mails_are_still_forwarded(way: Way) -> None:
    nested = b"Content-Type: message/rfc822\n\n" * 2000
    await way.deliver(
        b"Subject: big\n\n" + "𝄞".encode() * 600_000, b"", b'From: "\nSubject: \xff\n\nx', nested
    )
    assert len(way.sent) == 4 and way.sent[1].title == "Mail to root"
    assert "The rest is left out" in way.sent[0].message and len(way.sent[0].message) < message.MAX_TEXT + 200


async def test_no_notification_comes_back_but_the_first_bounce_does(way: Way) -> None:
    def own(type: str) -> bytes:
        notification = Notification("title", "text", "info", 0, {"type": type})
        return mail.compose(notification, "root@n1", "", ["root"], "id").as_bytes()

    bounce = b"Subject: Undelivered\n\n"
    await way.deliver(own("vzdump"), own("system-mail"), bounce + own("system-mail"), bounce + own("vzdump"))
    assert [sent.title for sent in way.sent] == ["Undelivered"]


async def test_root_gets_no_second_copy_of_its_mail(tmp_path: Path) -> None:
    sendmail = tmp_path / "sendmail"
    sendmail.write_text('#!/bin/sh\ngrep ^X-Kvorum >> "$0.log"\n')
    sendmail.chmod(0o755)
    target = Configuration.parse("").targets["mail-to-root"]
    for type in ("system-mail", "vzdump"):
        notification = Notification("title", "text", "info", 0, {"type": type})
        await Senders(MemoryStore("n1"), "n1", sendmail).send(target, notification, "id")
    assert (tmp_path / "sendmail.log").read_text() == "X-Kvorum-Type: vzdump\n"


async def test_a_flood_is_cut_off_with_one_warning(way: Way) -> None:
    await way.deliver(*[b"Subject: cron\n\nagain"] * (spool.MAX_PER_HOUR + 3))
    assert (len(way.sent), len(way.warnings)) == (spool.MAX_PER_HOUR, 1)


async def test_what_is_no_mail_is_removed_unread(way: Way, tmp_path_factory: pytest.TempPathFactory) -> None:
    other = tmp_path_factory.mktemp("other") / "file"
    other.write_text('{"subject": "a", "sender": "b", "text": "c"}')
    (way.folder / "1.json").symlink_to(other)
    os.mkfifo(way.folder / "2.json")
    (way.folder / "3.json").write_text("[")
    await way.deliver()
    assert way.sent == [] and other.exists()


def test_the_server_keeps_a_mail_that_cannot_be_stored(tmp_path: Path) -> None:
    assert receive.main(tmp_path / "missing", io.BytesIO(b"x")) == os.EX_TEMPFAIL


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", "root: root, kvorum-mail\n"),
        ("postmaster: root\n#root: a\n", "postmaster: root\n#root: a\nroot: root, kvorum-mail\n"),
        ("root: ada # me\nrooted: x\n", "root: kvorum-mail, ada # me\nrooted: x\n"),
        ('Root:\ta@example.com,\n\t"|/bin/log"\n', 'Root: kvorum-mail,\ta@example.com,\n\t"|/bin/log"\n'),
        ("root:\n  ada\n", "root: kvorum-mail,\n  ada\n"),
        ("root: kvorum-mail2", "root: kvorum-mail, kvorum-mail2"),
    ],
)
def test_the_administrators_aliases_stay(before: str, after: str) -> None:
    assert not aliases.has_forwarding(before) and aliases.has_forwarding(after)
    assert aliases.with_forwarding(before) == aliases.with_forwarding(after) == after
    assert aliases.without_forwarding(after) == aliases.without_forwarding(before) == before


def test_the_forwarding_is_removed_from_an_entry_that_was_edited() -> None:
    assert aliases.without_forwarding("root: ada, kvorum-mail\n") == "root: ada\n"
    assert aliases.without_forwarding("a: b\nroot: kvorum-mail\nc: d\n") == "a: b\nc: d\n"


def test_a_second_attempt_does_not_pass_over_a_failed_newaliases(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "aliases").write_text("root: root, kvorum-mail\n")
    monkeypatch.setattr(setup, "ALIASES", tmp_path / "aliases")
    monkeypatch.setattr(setup, "NEWALIASES", Path("/bin/false"))
    monkeypatch.setattr(setup, "DATABASE_TICK_S", 0)
    for _ in range(2):
        with pytest.raises(KvorumError, match="false failed"):
            setup.disable()


def test_the_forwarding_outlives_the_daemons_copy_of_the_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.executable", "/usr/lib/kvorum-code.a1B2c3D4/bin/python")
    monkeypatch.setattr(pwd, "getpwnam", lambda name: pwd.getpwuid(os.getuid()))
    monkeypatch.setattr(setup, "_change", lambda edit: None)
    setup.enable(tmp_path / "spool")
    assert (tmp_path / ".forward").read_text().startswith('"|/usr/lib/kvorum/bin/python -I -m ')
