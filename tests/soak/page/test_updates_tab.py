"""Tests a node's updates on the page."""

from __future__ import annotations

import re

from page_steps import go_to, task_log
from playwright.sync_api import Page, expect


def test_updates_are_refreshed_listed_and_installed_and_a_reboot_is_asked_for(page: Page) -> None:
    go_to(page, "#/node/pve/updates")
    dialog, panel = page.get_by_role("dialog"), page.get_by_role("region", name="Updates", exact=True)
    expect(page.get_by_role("row", name="linux-image")).to_contain_text("new")
    expect(page.locator(".kv-stack").filter(has=panel)).to_have_text(re.compile("^Updates"))  # no notice yet
    page.get_by_role("button", name="Actions for libssl3t64").click()
    page.get_by_role("menuitem", name="Changelog").click()
    expect(dialog).to_contain_text("libssl3t64 (3.5.4-1) trixie")
    page.keyboard.press("Escape")
    panel.get_by_role("button", name="Refresh").click()
    expect(task_log(page)).to_contain_text("Updates available: 2")
    panel.get_by_role("button", name="Install").click()
    expect(dialog).to_contain_text("will be removed: libold1. The node will need a reboot")
    dialog.get_by_role("button", name="Install").click()
    expect(page.get_by_role("log")).to_contain_text("Setting up libssl3t64")
    expect(page.get_by_text("Kernel 6.12.57+deb13-amd64 is installed")).to_be_visible()
    expect(page.get_by_text("restart or migrate them: 100.")).to_be_visible()
    expect(panel.get_by_role("button", name="Install")).to_be_disabled()
