"""Tests that errors, warnings and findings outside of forms get the page's sentences and buttons, too."""

from __future__ import annotations

import re
from typing import Any

import pytest
from guest_steps import visit
from page_steps import go_to, press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(90)


def refuse(page: Page, path: str, code: str, **values: str | int) -> None:
    body = {"data": None, "message": "the server's words", "cause": {"code": code, "values": values}}
    page.route(
        re.compile(f"{path}$"),
        lambda route: (
            route.fallback() if route.request.method == "GET" else route.fulfill(status=500, json=body)
        ),
    )


def test_a_refused_upload_has_its_remedy(page: Page, server: Any) -> None:
    server.world.storages = {"local": True}
    refuse(page, "/upload", "storage-disabled", storage="local")
    go_to(page, "#/storage/pve/local")
    page.get_by_role("button", name="Upload").click()
    page.locator("#file").set_input_files(files=[{"name": "big.iso", "mimeType": "", "buffer": bytes(9)}])
    press(page, "Upload")
    alert = page.get_by_role("main").get_by_role("alert")
    expect(alert).to_contain_text("Storage local is disabled.")
    expect(alert.get_by_role("button", name="Enable storage")).to_be_visible()


def test_a_refused_console_leads_to_the_remedy(page: Page) -> None:
    refuse(page, "/vncproxy", "no-serial-port", vmid=100)
    visit(page, "100/console")
    page.get_by_role("alert").get_by_role("link", name="Open Hardware").click()
    expect(page).to_have_url(re.compile("/100/hardware$"))


def test_an_action_on_many_vms_has_the_remedy_that_all_its_errors_share(page: Page) -> None:
    refuse(page, "/config", "no-quorum")
    go_to(page, "#/datacenter/guests")
    for vmid in (100, 101):
        page.get_by_label(f"Select {vmid}").check()
    page.get_by_role("button", name="Tags…").click()
    page.get_by_label("New tags").fill("prod")
    press(page, "Save")
    alert = page.get_by_role("dialog").get_by_role("alert")
    expect(alert).to_contain_text("101 database: Nothing can be changed now")
    expect(alert.get_by_role("link", name="Open Cluster")).to_be_visible()


def test_a_warning_with_a_code_gets_the_pages_sentence_and_ends_with_its_gap(page: Page, server: Any) -> None:
    cause = {"code": "ha-stays-off", "values": {"vmid": 102, "node": "pve2", "reason": "No replica."}}
    body = {"data": "", "warnings": ["coded", "plain"], "warning_causes": {"coded": cause}}
    page.route(re.compile("/status/start$"), lambda route: route.fulfill(json=body))
    visit(page, "102")
    page.get_by_role("button", name="Start", exact=True).click()
    expect(page.locator(".kv-warnings p")).to_have_text(
        ["If pve2 fails, VM 102 can't start on another node. No replica.", "plain"]
    )
    server.world.ha.resources = {"vm:102": {"state": "started"}}  # now the fake's verdict names a target
    expect(page.locator(".kv-warnings p")).to_have_text(["plain"], timeout=30_000)
    visit(page, "100")
    expect(page.locator(".kv-warnings")).to_have_count(0)


def test_the_page_reads_on_while_the_browser_thinks_that_it_is_offline(page: Page) -> None:
    expect(page.get_by_role("region", name="Totals")).to_be_visible()
    page.evaluate("dispatchEvent(new Event('offline'))")
    go_to(page, "#/datacenter/backups")
    expect(page.get_by_role("region", name="Backup jobs")).to_be_visible()


def test_the_focus_returns_to_the_menu_that_has_opened_a_dialog(page: Page) -> None:
    visit(page, "100")
    more = page.get_by_role("button", name="More", exact=True)
    more.click()
    page.get_by_role("menuitem", name="Clone").press("Enter")
    expect(page.get_by_role("dialog").locator(":focus")).to_have_count(1)
    page.keyboard.press("Escape")
    expect(more).to_be_focused()
