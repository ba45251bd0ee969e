"""Tests the content and the recipients of backup notifications."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from memory_store import MemoryStore

from kvorum.backup.jobs import overdue, watch
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.backup.vzdump.notice import MAX_LINES, MAX_SUMMARY, Recipients, Result, Scope, event
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.core import sections
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.notifications.senders import Senders
from kvorum.notifications.states import TargetStates

GOOD = Result(
    104,
    "web01",
    80.0,
    ["2026-03-13 21:00:04 INFO: Starting Backup of VM 104 (qemu)"],
    "/nas/104.vma.zst",
    7_741_440_000,
)
BAD = Result(
    105,
    "db01",
    3.0,
    ["2026-03-13 21:01:24 ERROR: Backup of VM 105 failed - got timeout"],
    error="got timeout",
)
BODY = """\
VM 105 (db01), storage 'nas': got timeout

Details
=======
VMID    Name     Status    Time      Size        Filename
104     web01    ok        1m 20s    7.21 GiB    /nas/104.vma.zst
105     db01     err       3s        0 B         -

Total running time: 1m 23s
Total size: 7.21 GiB

Logs
====
vzdump 104 105 --storage nas

105: 2026-03-13 21:01:24 ERROR: Backup of VM 105 failed - got timeout
"""


def make_reporter(root: Path, store: MemoryStore) -> tuple[BackupReporter, Deliveries]:
    async def never(waiting: object) -> None:
        raise AssertionError

    deliveries = Deliveries(root, never, TargetStates(root / "states", store), print)
    (root / "sendmail").touch()  # without it, the built-in target rests
    senders = Senders(store, "n1.example.com", root / "sendmail")
    return BackupReporter(store, Notifier(store, senders, deliveries), DefaultsFile(root)), deliveries


async def test_the_mail_has_the_format_that_mail_filters_expect(tmp_path: Path) -> None:
    reporter, deliveries = make_reporter(tmp_path, MemoryStore("n1"))
    await reporter.notify_ended(
        Recipients(), [GOOD, BAD], "vzdump 104 105 --storage nas", "", Scope((104, 105), "nas")
    )
    await reporter.notify_ended(Recipients(), [GOOD], "vzdump 104", "", Scope((104,), "nas"))
    await reporter.notify_ended(
        Recipients(job_id="nightly"), [], "vzdump 104", "got no lock", Scope((104,), "nas")
    )
    first, second, third = (delivery.notification for delivery in deliveries.waiting)
    assert first.title == "vzdump backup status (n1.example.com): backup failed: " + BODY.splitlines()[0]
    assert first.message == BODY
    assert (first.severity, second.severity) == ("error", "info")
    assert second.title.endswith(": backup successful")
    assert third.title.endswith(": backup failed: got no lock")
    assert second.message.startswith("Details\n") and GOOD.lines[0] in second.message
    assert third.message.startswith("VM 104, storage 'nas': got no lock\n\nDetails\n")
    assert third.fields == {"type": "vzdump", "hostname": "n1", "job-id": "nightly"}


def test_a_failure_leads_with_the_guests_and_shows_only_the_end_of_their_logs() -> None:
    long = Result(105, "", 1.0, [f"line {number}" for number in range(100)], error="no space")
    data = event([GOOD, long], Scope(unsaved="the settings are lost"), "", "n1", "").data
    assert data["failures"] == ["VM 105: no space", "the settings are lost"]
    assert data["summary"] == "VM 105: no space (and 1 more)"
    assert str(data["last-lines"]).splitlines() == [f"105: line {number}" for number in range(92, 100)]
    assert "104: " in str(data["logs"]) and "line 0" in str(data["logs"]), "users' templates rely on it"


def test_the_record_gives_up_the_reasons_of_failures_before_it_outgrows_the_store() -> None:
    failed = overdue.BackupState(last_failure=1.0, failure=overdue.Failure("x" * 400))
    for count, has_reasons in ((10, True), (2000, False)):
        states = overdue.decode(overdue.encode(dict.fromkeys(range(count), failed)))
        assert len(states) == count and states[0].last_failure == 1.0
        assert (states[0] == failed) == has_reasons


def test_guests_with_one_cause_share_a_line_and_the_subject_stays_short() -> None:
    full = [Result(vmid, "", 1.0, [], error="No space left" + "." * 500) for vmid in range(200, 205)]
    data = event([*full, GOOD, BAD], Scope(storage="nas", containers={200}), "", "n1", "").data
    assert data["failures"] == [
        f"CT 200, VM 201, VM 202 and 2 more, storage 'nas': {full[0].error}",
        "VM 105 (db01), storage 'nas': got timeout",
    ]
    assert data["summary"] == f"{data['failures'][0][: MAX_SUMMARY - 1]}… (and 1 more)"
    assert (data["status"], data["error"]) == ("backup failed", ""), "users' templates rely on them"


async def test_a_job_that_cannot_start_sends_a_notification(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    reporter, deliveries = make_reporter(tmp_path, store)
    [job] = sections.parse(
        "vzdump: nightly\n\tall 1\n\tstorage gone\n\tmailto a@x.org\n\tmailnotification failure\n"
    )
    await reporter.notify_not_started(job, "storage 'gone' does not exist")
    assert not watch.local_guests(store, [job])
    await store.write("nodes/n2/qemu-server/101.conf", "")
    assert not watch.local_guests(store, [job]), "another node tells it"
    await store.write("nodes/n1/qemu-server/100.conf", "")
    assert watch.local_guests(store, [job])
    waiting, matched = deliveries.waiting
    assert (waiting.mailto, matched.target) == (("a@x.org",), "mail-to-root")
    assert waiting.notification.title.endswith(": backup failed: storage 'gone' does not exist")


@pytest.mark.parametrize(
    ("options", "on_success", "on_failure"),
    [
        ({}, "matchers", "matchers"),
        ({"mailto": "a@x.org;b@x.org"}, "mail", "mail matchers"),
        ({"mailto": "a@x.org", "mailnotification": "failure"}, "", "mail matchers"),
        ({"mailto": "a@x.org", "notification-mode": "notification-system"}, "matchers", "matchers"),
        ({"notification-mode": "legacy-sendmail"}, "", "matchers"),
        ({"mailto": "a@x.org", "notification-mode": "none"}, "", ""),
        ({"notification-mode": "notification-sytem"}, "matchers", "matchers"),
        ({"mailnotification": "failure"}, "matchers", "matchers"),
    ],
)
def test_the_options_choose_the_recipients(options: dict[str, Any], on_success: str, on_failure: str) -> None:
    recipients = Recipients.of(options)
    assert [" ".join(recipients.delivery_methods(failed)) for failed in (False, True)] == [
        on_success,
        on_failure,
    ]
    assert recipients.mailto == tuple(options.get("mailto", "").replace(";", " ").split())


def test_a_long_log_is_shortened() -> None:
    text = str(event([Result(104, "", 1.0, ["x"] * 9000), BAD], Scope(), "", "n1", "").data["logs"])
    assert text.count("104: x") == MAX_LINES // 2
    assert "lines omitted" in text


async def test_a_good_backup_is_recorded_for_the_whole_cluster(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    reporter, _ = make_reporter(tmp_path, store)
    await reporter.record_success(104, 100.0, Mock(job_id="", storage="nas"), (), 1)
    await reporter.record_success(105, 200.0, Mock(job_id="", storage="nas"), (), 1)
    file = store.read(overdue.FILE)
    assert file is not None
    assert {vmid: record.last_success for vmid, record in overdue.decode(file.data).items()} == {
        104: 100.0,
        105: 200.0,
    }


async def test_only_its_own_run_or_one_by_hand_to_its_storage_ends_a_jobs_failure(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    reporter, _ = make_reporter(tmp_path, store)
    await store.write(
        "jobs.cfg", "vzdump: a\n\tstorage nas\n\nvzdump: b\n\tstorage usb\n\nvzdump: c\n\tstorage usb\n"
    )
    await reporter.record_failure({104: overdue.Failure("no space")}, "b")
    for job, storage in (("a", "nas"), ("c", "usb"), ("", "nas")):
        await reporter.record_success(104, 100.0, Mock(job_id=job, storage=storage), (), 1)
        assert reporter.has_failed(104, "b") and not reporter.has_failed(104, "a")
    await reporter.record_success(104, 100.0, Mock(job_id="", storage="usb"), (), 1)
    assert not reporter.has_failed(104, "b")


@pytest.mark.parametrize(
    ("defaults", "job_settings", "mailto"),
    [
        ("mailto: a@x.org\n", "", [("a@x.org",)]),
        ("mailto: a@x.org\n", "\tmailto b@x.org\n", [("b@x.org",)]),
        ("notification-mode: none\n", "", []),
        ("ionice: low\n", "\tmailto b@x.org\n", [("b@x.org",)]),
    ],
)
async def test_a_job_that_cannot_start_has_the_nodes_default_recipients(
    tmp_path: Path, defaults: str, job_settings: str, mailto: list[tuple[str, ...]]
) -> None:
    (tmp_path / "vzdump.conf").write_text(defaults)
    reporter, deliveries = make_reporter(tmp_path, MemoryStore("n1"))
    [job] = sections.parse(f"vzdump: nightly\n\tall 1\n{job_settings}")
    await reporter.notify_not_started(job, "storage 'gone' does not exist")
    expected = [*filter(None, mailto), ()] if mailto else []  # the last one goes through the matchers
    assert [delivery.mailto for delivery in deliveries.waiting] == expected
