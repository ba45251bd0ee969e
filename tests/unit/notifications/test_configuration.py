"""Tests existing notifications.cfg files, their matchers, and the requests of their webhooks."""

from __future__ import annotations

import datetime
import json
from unittest.mock import Mock

import pytest

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.notifications import checks, matching, webhook
from kvorum.notifications.configuration import Configuration
from kvorum.notifications.model import Notification

TEXT = """\
# who is told
sendmail: mail-to-root
\tmailto-user root@pam
\tmailto-user max@pve
\tcomment Send mails to root@pam's email address

smtp: relay
\tserver mail.example.com
\tmode starttls
\tusername pve
\tfrom-address pve@example.com
\tmailto max@example.com

webhook: ntfy
\tmethod post
\turl https://ntfy.example.com/{{ secrets.channel }}
\theader name=Content-Type,value=YXBwbGljYXRpb24vanNvbg==
\theader X-Title: {{ title }}
\tbody eyJhIjoge3tqc29uIG1lc3NhZ2V9fX0=

matcher: errors
\tmatch-severity error,warning
\tmatch-field exact:type=vzdump,fencing
\ttarget relay
\ttarget ntfy

matcher: work
\tmode any
\tmatch-calendar mon-fri 9-17
\tmatch-field regex:hostname=^n[12]$
\ttarget ntfy
"""
PRIVATE = "smtp: relay\n\tpassword invented\n\nwebhook: ntfy\n\tsecret name=channel,value=aW52ZW50ZWQ=\n"
MONDAY, SUNDAY = datetime.datetime(2026, 3, 9, 10), datetime.datetime(2026, 3, 8, 10)


def notification(severity: str = "error", **fields: str) -> Notification:
    named = {name.replace("_", "-"): value for name, value in fields.items()}
    return Notification('a "title"', "two\nlines", severity, 1_773_435_604, {"type": "vzdump", **named})


def test_the_files_are_read_and_kept() -> None:
    config = Configuration.parse(TEXT, PRIVATE)
    assert list(config.targets) == ["mail-to-root", "relay", "ntfy"]
    assert list(config.matchers) == ["default-matcher", "errors", "work"]
    assert config.targets["mail-to-root"].all("mailto-user") == ("root@pam", "max@pve")
    assert config.targets["relay"].secrets() == ("invented",)
    assert config.file.render() == TEXT
    assert config.private.render() == PRIVATE


def test_built_in_entries_exist_without_a_file() -> None:
    config = Configuration.parse("")
    assert {name: entry.origin for name, entry in (config.targets | config.matchers).items()} == {
        "mail-to-root": "builtin",
        "default-matcher": "builtin",
    }
    changed = config.changed(
        config.matchers["default-matcher"], {"target": ("mail-to-root", "relay")}, ["comment"]
    )
    assert (
        changed.file.render()
        == "matcher: default-matcher\n\tmode all\n\ttarget mail-to-root\n\ttarget relay\n"
    )
    assert changed.matchers["default-matcher"].origin == "modified-builtin"
    assert (
        changed.without(changed.matchers["default-matcher"]).matchers["default-matcher"].origin == "builtin"
    )


def test_a_second_value_modifies_a_built_in_entry() -> None:
    config = Configuration.parse("")
    changed = config.changed(config.matchers["default-matcher"], {"target": ("mail-to-root", "relay")})
    assert changed.matchers["default-matcher"].origin == "modified-builtin"


def test_an_edit_changes_its_own_lines_and_secrets() -> None:
    config = Configuration.parse(TEXT, PRIVATE)
    changed = config.changed(config.targets["relay"], {"mailto": ("a@x.org", "b@x.org")}, secrets=("new",))
    assert changed.file.render() == TEXT.replace(
        "\tmailto max@example.com\n", "\tmailto a@x.org\n\tmailto b@x.org\n"
    )
    assert changed.private.render() == PRIVATE.replace("invented", "new")
    gone = changed.without(changed.targets["relay"])
    assert "relay" not in gone.targets
    assert "relay" not in gone.private.render()
    with pytest.raises(ParameterError, match="already exists"):
        config.created("gotify", "ntfy", {"server": "https://x.org"})


@pytest.mark.parametrize(
    ("notification", "moment", "targets"),
    [
        (notification(), SUNDAY, ["mail-to-root", "relay", "ntfy"]),
        (notification("info"), SUNDAY, ["mail-to-root"]),
        (notification("info"), MONDAY, ["mail-to-root", "ntfy"]),
        (notification("info", hostname="n2"), SUNDAY, ["mail-to-root", "ntfy"]),
        (notification("info", hostname="n3"), SUNDAY, ["mail-to-root"]),
    ],
)
def test_matchers_choose_each_target_once(
    notification: Notification, moment: datetime.datetime, targets: list[str]
) -> None:
    assert list(matching.targets_of(Configuration.parse(TEXT), notification, moment)) == targets


def test_disabled_inverted_and_broken_matchers() -> None:
    text = (
        "matcher: default-matcher\n\tdisable 1\n\ttarget mail-to-root\n\n"
        "matcher: a\n\tmatch-severity {}\n\tinvert-match {}\n\ttarget mail-to-root\n"
    )

    def is_notified(severity: str, invert: int | str) -> bool:
        configuration = Configuration.parse(text.format(severity, invert))
        return bool(matching.targets_of(configuration, notification("info"), SUNDAY))

    assert [
        is_notified("info", 0),
        is_notified("info", 1),
        is_notified("error", 0),
        is_notified("error", 1),
    ] == [
        True,
        False,
        False,
        True,
    ]
    assert is_notified("severe", 0), "an unreadable rule suppresses nothing"
    assert is_notified("severe", 1), "not even in an inverted matcher"
    assert is_notified("error", "ture") and is_notified("info", "ture"), "nor does an unreadable flag"
    known = Mock(names=lambda kind: {"mail-to-root"})
    assert (
        "line 6: match-severity: 'severe' is not a severity; use info, notice, warning, error, unknown"
        in [str(problem) for problem in checks.problems(text.format("severe", 0), known)]
    )


@pytest.mark.parametrize(
    "text", ["", "mon-fri 17-9", "mon-fri 9", "someday 9-17", "9-25", "9-17 mon", "mon 9:70-12"]
)
def test_a_wrong_time_is_named(text: str) -> None:
    with pytest.raises(ValueError, match="'"):
        matching.calendar_rule(text)


def test_a_webhook_fills_its_templates() -> None:
    request = webhook.request(Configuration.parse(TEXT, PRIVATE).targets["ntfy"], notification())
    assert (request.method, request.url) == ("POST", "https://ntfy.example.com/invented")
    assert request.headers == {"Content-Type": "application/json", "X-Title": 'a "title"'}
    assert json.loads(request.body or b"") == {"a": "two\nlines"}


def test_gotify_gets_a_priority() -> None:
    text = "gotify: phone\n\tserver https://gotify.example.com/\n"
    target = Configuration.parse(text, "gotify: phone\n\ttoken T\n").targets["phone"]
    request = webhook.request(target, notification())
    assert request.url == "https://gotify.example.com/message"
    assert request.headers["X-Gotify-Key"] == "T"
    assert json.loads(request.body or b"")["priority"] == 9


@pytest.mark.parametrize("url", ["ftp://x.org", "https://?x", "x.org", "https://x .org", "http://x:99999/"])
def test_only_http_is_spoken_and_the_url_is_not_repeated(url: str) -> None:
    with pytest.raises(KvorumError, match="https://SERVER/PATH") as raised:
        webhook.check_url(url)
    assert url not in str(raised.value)
