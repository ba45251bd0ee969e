"""Tests against a real daemon that users who change their own login stay logged in."""

from __future__ import annotations

from pathlib import Path

import pyotp
import pytest
import served_node
from playwright.sync_api import Browser, expect
from soak.page.test_account import open_account

pytestmark = pytest.mark.timeout(300)
LONG = {"timeout": 60_000}
OLD, NEW = "first secret", "second secret"


def test_a_new_password_and_a_new_app_end_only_the_other_sessions(browser: Browser, tmp_path: Path) -> None:
    with served_node.running(tmp_path) as node:
        user = {"userid": "anna@pve", "password": OLD}
        node.call("POST", "/api2/json/access/users", headers=node.login(), data=user)
        page, elsewhere = (browser.new_page(locale="en-US", ignore_https_errors=True) for _ in range(2))
        for each in (page, elsewhere):
            each.goto(node.url)
            each.locator("#username").fill("anna")
            each.locator("#password").fill(OLD)
            if each is page:
                expect(page.locator("#realm option")).to_have_count(2, **LONG)
                page.locator("#realm").select_option("pam")
                page.locator("#password").press("Enter")
                expect(page.get_by_role("alert")).to_contain_text("choose that realm", **LONG)
                page.locator("#password").fill(OLD)
            each.locator("#realm").select_option("pve")
            each.locator("#password").press("Enter")
            expect(each.get_by_role("button", name="Menu of anna@pve")).to_be_visible(**LONG)

        dialog = open_account(page, "anna@pve")
        dialog.get_by_role("tab", name="Password").click()
        dialog.get_by_label("Current password").fill(OLD)
        dialog.get_by_label("New password", exact=True).fill(NEW)
        dialog.get_by_label("Repeat the new password").fill(NEW)
        page.wait_for_timeout(1100)  # tickets have whole seconds, and one of this second would stay valid
        dialog.get_by_role("button", name="Change password").click()
        expect(dialog).to_contain_text("Your password was changed.", **LONG)
        expect(elsewhere.get_by_role("alert")).to_contain_text("Your session has expired", **LONG)

        dialog.get_by_role("tab").first.click()
        dialog.get_by_label("Your own password").fill(NEW)
        dialog.get_by_role("button", name="Add an authenticator app…").click()
        secret = dialog.locator(".kv-scan .kv-mono").inner_text().replace(" ", "")
        dialog.get_by_label("One-time password from the app").fill(pyotp.TOTP(secret).now())
        dialog.get_by_role("button", name="Add", exact=True).click()
        dialog.get_by_role("button", name="recovery keys").click()
        expect(dialog.get_by_role("row", name="Recovery keys")).to_be_visible(**LONG)
        page.reload()
        expect(page.get_by_role("button", name="Menu of anna@pve")).to_be_visible(**LONG)
        for each in (page, elsewhere):
            each.close()
