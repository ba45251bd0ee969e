"""Tests realms and their sync jobs on the page."""

from __future__ import annotations

from typing import Any

from guest_steps import choose
from page_steps import open_section
from playwright.sync_api import Page, expect


def test_a_job_syncs_a_realm_and_a_dry_run_says_what_would_change(page: Page, server: Any) -> None:
    server.world.directory = True
    page.reload()
    open_section(page, "Users and rights", "Realms")
    expect(page.get_by_role("region", name="Realms").get_by_role("row", name="corp")).to_contain_text("LDAP")
    jobs = page.get_by_role("region", name="Sync jobs")
    expect(jobs).to_contain_text("There are no sync jobs")
    jobs.get_by_role("button", name="Add").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Schedule").select_option("every night at 02:30")
    dialog.get_by_label("their rights").check()
    dialog.get_by_role("button", name="Add").click()
    row = jobs.get_by_role("row", name="sync-corp")
    expect(row).to_contain_text("02:30")
    sent = {
        "realm": "corp",
        "schedule": "02:30",
        "scope": "both",
        "remove-vanished": "acl",
    }
    assert server.world.requests[-1] == ("POST", "/cluster/jobs/realm-sync/sync-corp", sent)
    choose(page, "sync-corp", "Disable")
    expect(row).to_contain_text("disabled")
    choose(page, "sync-corp", "Dry run")
    expect(page.get_by_text("dry run: nothing was changed")).to_be_visible()
    choose(page, "sync-corp", "Remove")
    expect(jobs).to_contain_text("There are no sync jobs")


def test_without_a_directory_the_button_explains_why(open_page: Any, logged_in: Any) -> None:
    page = logged_in(open_page(locale="de-DE"))
    open_section(page, "Benutzer und Rechte", "Realms")
    jobs = page.get_by_role("region", name="Synchronisierungsjobs")
    jobs.get_by_role("button", name="Hinzufügen").hover()
    expect(page.get_by_text("Nur Realms vom Typ LDAP")).to_be_visible()
