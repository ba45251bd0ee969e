"""Tests the page's tab Protection → Backup."""

from __future__ import annotations

from typing import Any

import pytest
from fake_problems import problem
from fake_rights import AUDITOR
from page_steps import open_section, task_log
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.timeout(90)
NAS = {"storage": "nas", "type": "nfs", "server": "10.0.0.9", "export": "/backup", "content": "backup,iso"}


def open_tab(page: Page, server: Any) -> Locator:
    server.world.storage_entries.append(NAS)
    open_section(page, "Protection", "Backup")
    expect(page.get_by_role("region", name="Backup jobs")).to_be_visible()
    return page.get_by_role("dialog")


def test_a_job_runs_now(page: Page, server: Any) -> None:
    server.world.backup_jobs["nightly"] = {"all": True, "storage": "nas", "schedule": "21:00"}
    open_tab(page, server)
    page.get_by_role("button", name="Run now").click()
    expect(task_log(page)).to_contain_text("job 'nightly' has backed up all its guests")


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


def test_a_job_gets_a_second_place(page: Page, server: Any) -> None:
    server.world.backup_jobs["nightly"] = {"all": True, "storage": "local", "schedule": "21:00"}
    dialog = open_tab(page, server)
    page.get_by_role("button", name="Edit the job for all VMs").click()
    dialog.get_by_label("Second place").select_option(label="another node")
    dialog.get_by_role("button", name="Save").click()
    expect(page.get_by_role("region", name="Backup jobs")).to_contain_text("+ another node")
    assert server.world.backup_jobs["nightly"]["second-node"] == "auto"


def test_a_new_job_on_a_local_storage_proposes_another_node(page: Page, server: Any) -> None:
    server.world.storage_entries[0]["content"] = "backup"
    dialog = open_tab(page, server)
    page.reload()
    page.get_by_role("region", name="Backup jobs").get_by_role("button", name="Add", exact=True).click()
    second = dialog.get_by_label("Second place")
    for storage, place in (("local", "auto/"), ("nas", "/"), ("local", "auto/")):
        dialog.locator("#storage").select_option(storage)
        expect(second).to_have_value(place)
    second.select_option(label="none")
    expect(second).to_have_value("/")


def test_a_new_job_saves_the_settings_and_root_gets_their_key(page: Page, server: Any) -> None:
    dialog, jobs = open_tab(page, server), page.get_by_role("region", name="Backup jobs")
    jobs.get_by_role("button", name="Add", exact=True).click()
    expect(dialog.get_by_label("Also save the cluster's settings")).to_be_checked()
    dialog.locator("button[type=submit]").click()
    with page.expect_download() as download:
        jobs.get_by_role("button", name="Download key file").click()
    assert download.value.path().read_text() == '{"key": "secret"}'


def test_a_restored_cluster_is_released_by_a_button(page: Page, server: Any) -> None:
    server.world.problems.append(problem("settings-paused", "cluster", "HA is paused.", "warning"))
    page.reload()
    page.get_by_role("button", name="Release").click()
    page.get_by_role("dialog").get_by_role("button", name="Release").click()
    expect(task_log(page)).to_contain_text("released")
    assert ("POST", "/kvorum/cluster/settings/release", {"forget": "0"}) in server.world.requests
