"""Tests that no change is silently lost when two administrators edit the same settings."""

from __future__ import annotations

import re
from typing import Any

import pytest
from guest_steps import choose, details, visit, wait_until
from page_steps import Interception, press
from playwright.sync_api import Page, Route, expect

pytestmark = pytest.mark.timeout(60)


def test_another_users_change_is_shown_before_it_is_replaced(page: Page, server: Any) -> None:
    visit(page, "100/options")
    page.get_by_role("button", name="Edit: Notes").click()
    page.locator("#description").fill("mine")
    details(server).settings["description"] = "theirs"
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("alert")).to_contain_text("Somebody else has changed this meanwhile")
    expect(dialog.get_by_role("alert")).to_contain_text("theirs")
    expect(page.locator("#description")).to_have_value("mine")
    press(page, "OK")
    expect(dialog).to_have_count(0)
    assert details(server).settings["description"] == "mine"


def test_a_concurrent_save_is_refused_and_keeps_the_input(page: Page, server: Any) -> None:
    visit(page, "100/options")
    page.get_by_role("button", name="Edit: Name").click()
    page.locator("#name").fill("shop")

    def meanwhile(route: Route) -> None:
        details(server).settings["name"] = "theirs"
        route.continue_()

    Interception(page, re.compile("/config$"), meanwhile, once=True)
    press(page, "OK")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("nothing was saved")
    expect(dialog).to_contain_text("theirs")
    expect(page.locator("#name")).to_have_value("shop")
    press(page, "OK")
    wait_until(page, lambda: details(server).settings["name"] == "shop")


def test_another_setting_changed_meanwhile_does_not_disturb(page: Page, server: Any) -> None:
    visit(page, "100/hardware")
    choose(page, "Memory", "Edit")
    page.locator("#memory").fill("4 GiB")
    details(server).settings["tags"] = "new"
    wait_until(page, lambda: server.world.get_paths.count("/nodes/pve/qemu/100/pending") > 1)
    press(page, "OK")
    wait_until(page, lambda: details(server).settings["memory"] == "4096")
    assert details(server).settings["tags"] == "new"
