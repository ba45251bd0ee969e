"""Tests the page's tab Settings → Notifications."""

from __future__ import annotations

from typing import Any

import pytest
from fake_rights import AUDITOR
from page_steps import go_to, open_section
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(90)


def open_tab(page: Page) -> None:
    open_section(page, "Settings", "Notifications")
    expect(page.get_by_role("region", name="Targets")).to_contain_text("mail-to-root")


def test_the_result_of_a_targets_test_is_shown(page: Page, server: Any) -> None:
    server.world.notifications.targets["relay"] = {"type": "smtp", "origin": "user-created"}
    open_tab(page)
    page.get_by_role("button", name="Test relay").click()
    expect(page.get_by_text("The test notification was sent to relay.")).to_be_visible()
    server.world.notifications.failure = (
        "the test of target 'relay' failed: 'mail.example.com' refuses the mail"
    )
    page.get_by_role("button", name="Test relay").click()
    expect(page.get_by_text("refuses the mail")).to_be_visible()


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


def test_german_on_a_phone(logged_in: Any, open_page: Any, server: Any) -> None:
    error = {"last-error": "can't connect", "last-error-code": "target-unreachable", "last-error-time": 1}
    server.world.notifications.deliveries = [
        {"target": "mail-to-root", "node": "n1", "state": "failing", "queued": 1, **error}
    ]
    page = logged_in(open_page(390, locale="de-DE"))
    go_to(page, "#/datacenter/notifications")
    row = page.get_by_role("region", name="Ziele").get_by_role("row", name="mail-to-root")
    expect(row).to_contain_text("Der Server des Ziels ist nicht erreichbar.")
    expect(row).not_to_contain_text("connect")
    assert row.locator(".kv-delivery").bounding_box()["width"] > 280
    expect(page.get_by_role("region", name="Regeln")).to_contain_text("keine, passt immer")


def test_an_auditor_can_change_nothing(page: Page, server: Any) -> None:
    server.world.granted = AUDITOR
    page.reload()
    go_to(page, "#/datacenter/notifications")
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
    row.get_by_text("Details").click()
    expect(row).to_contain_text("535 wrong password")
    expect(row.get_by_role("button", name="Test mail-to-root")).to_be_in_viewport()
