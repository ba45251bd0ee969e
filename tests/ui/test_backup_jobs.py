"""Tests the page's tab Protection → Backup."""

from __future__ import annotations

from typing import Any

import pytest
from fake_rights import AUDITOR
from guest_steps import open_section
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.timeout(90)
NAS = {"storage": "nas", "type": "nfs", "server": "10.0.0.9", "export": "/backup", "content": "backup,iso"}


def open_tab(page: Page, server: Any) -> Locator:
    server.world.storage_entries.append(NAS)
    open_section(page, "Protection", "Backup")
    expect(page.get_by_role("region", name="Backup jobs")).to_be_visible()
    return page.get_by_role("dialog")


def test_a_job_is_added_changed_switched_off_and_removed(page: Page, server: Any) -> None:
    dialog = open_tab(page, server)
    expect(page.get_by_text("5 VMs are in no backup job")).to_be_visible()
    page.get_by_role("button", name="Add", exact=True).click()
    dialog.get_by_label("VMs to back up").select_option("All but some")
    dialog.get_by_label("102 mail").check()
    dialog.get_by_label("Backups to keep").select_option("by number")
    dialog.get_by_label("Daily").fill("5")
    dialog.get_by_label("Test one backup after each run").check()
    dialog.get_by_label("Node").select_option("pve2")
    dialog.get_by_role("button", name="Add", exact=True).click()
    row = page.get_by_role("row", name="all VMs but 102 mail on pve2")
    expect(row).to_contain_text("every night at 02:00")
    expect(row).to_contain_text("nas")
    expect(page.get_by_text("in no backup job")).to_have_count(0)
    job = server.world.backup_jobs["backup-1"]
    assert (job["restore-test"], job["storage"], job["node"]) == (True, "nas", "pve2")
    assert job["prune-backups"] == "keep-daily=5,keep-weekly=4"

    row.get_by_role("button", name="Edit").click()
    dialog.get_by_label("Schedule").select_option("other times")
    dialog.get_by_label("Times").fill("whenever")
    dialog.get_by_role("button", name="Save").click()
    expect(dialog.get_by_text("'whenever' is neither a date nor a time").first).to_be_visible()
    dialog.get_by_label("Times").fill("sat 04:00")
    dialog.get_by_label("VMs to back up").select_option("Some")
    dialog.get_by_role("button", name="Save").click()
    row = page.get_by_role("row", name="VM 102 mail on pve2")
    expect(row).to_contain_text("sat 04:00")
    assert server.world.requests[-1][2] == {"vmid": "102", "schedule": "sat 04:00"}

    row.get_by_role("button", name="Disable").click()
    expect(row).to_contain_text("disabled")
    row.get_by_role("button", name="Remove").click()
    dialog.get_by_role("button", name="Remove").click()
    expect(row).to_have_count(0)


def test_a_job_runs_now_on_each_node_that_is_online(page: Page, server: Any) -> None:
    server.world.online.discard("pve3")
    server.world.backup_jobs["nightly"] = {
        "all": True,
        "storage": "nas",
        "schedule": "21:00",
        "restore-test": True,
        "repeat-missed": True,
    }
    open_tab(page, server)
    page.get_by_role("button", name="Run now").click()
    expect(page.get_by_role("log")).to_contain_text("Backup job finished successfully")
    started = [(path, form) for method, path, form in server.world.requests if path.endswith("/vzdump")]
    options = {"all": "1", "storage": "nas", "mode": "snapshot", "restore-test": "1"}
    assert sorted(started) == [("/nodes/pve/vzdump", options), ("/nodes/pve2/vzdump", options)]


def test_another_administrators_change_is_not_overwritten_unseen(page: Page, server: Any) -> None:
    server.world.backup_jobs["nightly"] = {"all": True, "storage": "nas", "schedule": "21:00"}
    dialog = open_tab(page, server)
    with page.expect_response("**/cluster/backup/nightly"):
        page.get_by_role("button", name="Edit the job for all VMs").click()
    server.world.backup_jobs["nightly"]["comment"] = "by Eva"
    dialog.get_by_label("Comment").fill("by Max")
    dialog.get_by_role("button", name="Save").click()
    expect(dialog.get_by_role("alert")).to_be_visible()
    assert server.world.backup_jobs["nightly"]["comment"] == "by Eva"


def test_an_auditor_sees_jobs_and_changes_nothing(page: Page, server: Any) -> None:
    server.world.granted = AUDITOR
    server.world.backup_jobs["nightly"] = {"all": True, "storage": "nas", "schedule": "21:00"}
    page.reload()
    open_tab(page, server)
    expect(page.get_by_role("button", name="Edit the job for all VMs")).to_have_attribute(
        "aria-disabled", "true"
    )
