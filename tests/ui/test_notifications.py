"""Tests the page's tab Settings → Notifications."""

from __future__ import annotations

from typing import Any

import pytest
from fake_rights import AUDITOR
from guest_steps import open_section
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(90)


def open_tab(page: Page) -> None:
    open_section(page, "Settings", "Notifications")
    expect(page.get_by_role("region", name="Targets")).to_contain_text("mail-to-root")


def test_a_target_is_added_tested_changed_and_removed(page: Page, server: Any) -> None:
    open_tab(page)
    page.get_by_role("button", name="Add target").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name", exact=True).fill("relay")
    dialog.get_by_label("Server").fill("mail.example.com")
    dialog.get_by_label("From", exact=True).fill("pve@example.com")
    dialog.get_by_label("To", exact=True).fill("max@example.com, eva@example.com")
    dialog.get_by_role("button", name="Add", exact=True).click()
    row = page.get_by_role("row", name="relay")
    expect(row).to_contain_text("Mail server (SMTP)")
    assert server.world.notifications.targets["relay"]["mailto"] == ["max@example.com", "eva@example.com"]
    row.get_by_role("button", name="Test relay").click()
    expect(page.get_by_text("The test notification was sent to relay.")).to_be_visible()
    server.world.notifications.failure = (
        "the test of target 'relay' failed: 'mail.example.com' refuses the mail"
    )
    row.get_by_role("button", name="Test relay").click()
    expect(page.get_by_text("refuses the mail")).to_be_visible()
    row.get_by_role("button", name="Edit relay").click()
    expect(dialog.get_by_label("Server")).to_have_value("mail.example.com")
    dialog.get_by_label("Comment").fill("for the night")
    dialog.get_by_role("button", name="Save").click()
    expect(row).to_contain_text("for the night")
    row.get_by_role("button", name="Disable relay").click()
    expect(row).to_contain_text("off")
    row.get_by_role("button", name="Remove relay").click()
    dialog.get_by_role("button", name="Remove").click()
    expect(row).to_have_count(0)


def test_a_matcher_selects_the_notifications_for_a_target(page: Page, server: Any) -> None:
    open_tab(page)
    page.get_by_role("button", name="Add matcher").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name", exact=True).fill("errors")
    dialog.get_by_label("mail-to-root").check()
    dialog.get_by_label("Error", exact=True).check()
    dialog.get_by_label("Fields").fill("exact:type=vzdump,fencing regex:hostname=^n[12]$")
    dialog.get_by_label("Times").fill("mon-fri 9-17")
    dialog.get_by_role("button", name="Add", exact=True).click()
    row = page.get_by_role("row", name="errors")
    expect(row).to_contain_text(
        "error and exact:type=vzdump,fencing and regex:hostname=^n[12]$ and mon-fri 9-17"
    )
    assert server.world.notifications.matchers["errors"]["target"] == ["mail-to-root"]


def test_a_target_that_gets_nothing_does_not_look_finished(page: Page, server: Any) -> None:
    server.world.notifications.has_sendmail = False
    server.world.notifications.targets["chat"] = {"type": "webhook", "origin": "user-created"}
    open_tab(page)
    targets = page.get_by_role("region", name="Targets")
    expect(targets.get_by_role("row", name="mail-to-root")).to_contain_text("has no mail server")
    row = targets.get_by_role("row", name="chat")
    expect(row).to_contain_text("gets nothing")
    row.get_by_role("button", name="Send all here").click()
    expect(row).not_to_contain_text("gets nothing")
    assert server.world.notifications.matchers["all-to-chat"]["target"] == ["chat"]


def test_german_on_a_phone(logged_in: Any, open_page: Any) -> None:
    page = logged_in(open_page(390, locale="de-DE"))
    page.evaluate("location.hash = '#/datacenter/notifications'")
    expect(page.get_by_role("region", name="Ziele")).to_contain_text("mail-to-root")
    expect(page.get_by_role("region", name="Regeln")).to_contain_text("keine, passt immer")


def test_an_auditor_can_change_nothing(page: Page, server: Any) -> None:
    server.world.granted = AUDITOR
    page.reload()
    page.evaluate("location.hash = '#/datacenter/notifications'")
    expect(page.get_by_role("button", name="Add target")).to_have_attribute("aria-disabled", "true")


def test_a_target_shows_its_queue_and_its_last_error_on_each_node(page: Page, server: Any) -> None:
    error = {"last-error": "535 wrong password " + "x" * 300, "last-error-time": 1773435604}
    server.world.notifications.deliveries = [
        {"target": "mail-to-root", "node": "n1", "state": "ok", "queued": 0, "last-success": 1773435604},
        {"target": "mail-to-root", "node": "n2", "state": "paused", "queued": 3, **error},
    ]
    open_tab(page)
    row = page.get_by_role("region", name="Targets").get_by_role("row", name="mail-to-root")
    expect(row).to_contain_text("n1: last delivered Mar")
    expect(row).to_contain_text("n2: paused until you change or test it, 3 waiting")
    expect(row).to_contain_text("535 wrong password")
    expect(row.get_by_role("button", name="Test mail-to-root")).to_be_in_viewport()
