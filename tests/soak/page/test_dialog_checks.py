"""Tests that dialogs say what is certain to fail, and that the page can change what it has added."""

from __future__ import annotations

from typing import Any

import pytest
from fake_containers import add_container
from guest_steps import details, last_request, row, visit
from page_steps import go_to, press
from playwright.sync_api import Locator, Page, Route, expect

pytestmark = pytest.mark.timeout(90)
LOCAL_DISK = "local:100/vm-100-disk-0.qcow2,size=8G"
LOCAL_CD = "local:iso/debian-13.iso,media=cdrom,size=1G"


def migrate(page: Page) -> Locator:
    visit(page, "100")
    page.get_by_role("toolbar").get_by_role("button", name="Migrate").click()
    return page.get_by_role("dialog")


def test_a_local_cd_is_ejected_before_a_migration(page: Page, server: Any) -> None:
    details(server).settings |= {"ide2": LOCAL_CD, "ide0": "local:100/vm-100-cloudinit.qcow2,media=cdrom"}
    dialog = migrate(page)
    expect(dialog).to_contain_text("The CD local:iso/debian-13.iso ties the VM to pve")
    submit = dialog.get_by_role("button", name="Migrate", exact=True)
    expect(submit).to_be_disabled()
    press(page, "Eject the CD")
    expect(submit).to_be_enabled()
    assert last_request(server)[2] == {"ide2": "none,media=cdrom"}


def test_a_migration_prefers_a_replica(page: Page, server: Any) -> None:
    details(server).settings["scsi0"] = LOCAL_DISK
    server.world.replication.append({"id": "100-0", "target": "pve3", "last_sync": 1_000})
    dialog = migrate(page)
    expect(dialog.get_by_label("pve3", exact=True)).to_be_checked()
    expect(dialog).to_contain_text("has a replica")
    expect(dialog).not_to_contain_text("Local disks are copied")
    dialog.get_by_label("pve2", exact=True).check()
    expect(dialog).to_contain_text("Local disks are copied")


def test_a_migration_shows_what_the_server_has_found_on_each_node(page: Page, server: Any) -> None:
    def finding(code: str, message: str) -> list[dict[str, str]]:
        return [{"code": code, "message": message, "remedy": "mend it"}]

    server.world.guests[100]["findings"] = {
        "allowed_nodes": ["pve3"],
        "not_allowed_nodes": {"pve2": {"obstacles": finding("bridge", "vmbr1 is missing")}},
        "warnings": {"pve3": finding("accelerator", "the VM runs slowly")},
        "unknown": {"pve3": finding("new-code", "the node is silent")},
    }
    dialog = migrate(page)
    expect(dialog.get_by_label("pve2", exact=True)).to_be_disabled()
    expect(dialog).to_contain_text("vmbr1 is missing; mend it.")
    expect(dialog).to_contain_text("the VM runs slowly; mend it.")
    expect(dialog).to_contain_text("the node is silent")
    expect(dialog.get_by_role("button", name="Migrate", exact=True)).to_be_enabled()


def test_a_vm_gets_ha_and_a_group_by_clicks_and_migrates_only_within_it(page: Page, server: Any) -> None:
    server.world.ha.agents = set()
    details(server).settings |= {"scsi0": LOCAL_DISK, "ide2": LOCAL_CD}
    visit(page, "100")
    page.get_by_role("button", name="More", exact=True).click()
    page.get_by_role("menuitem", name="Manage HA").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("HA needs a replica of them")
    press(page, "Eject the CD")
    press(page, "Enable HA on pve, pve2, pve3")
    expect(dialog).not_to_contain_text("HA does not run")
    dialog.get_by_role("group", name="Nodes").get_by_label("pve2").uncheck()
    press(page, "Add")
    expect(dialog).to_have_count(0)
    rule = {"rule": "vm100-nodes", "type": "node-affinity", "resources": "vm:100", "nodes": "pve,pve3"}
    assert server.world.ha.rules == [rule | {"strict": 1}]
    migrate(page)
    expect(dialog).to_contain_text("the HA rule vm100-nodes forbids it")
    expect(dialog.get_by_label("pve2", exact=True)).to_be_disabled()


@pytest.mark.parametrize(("vmid", "is_deleted"), [(300, True), (100, False)])
def test_a_storage_restores_a_deleted_vm_and_a_running_one_under_a_free_id(
    page: Page, server: Any, vmid: int, is_deleted: bool
) -> None:
    volume = f"local:backup/vzdump-qemu-{vmid}-2026_03_13-21_00_04.vma.zst"
    server.world.storages = {"local": True}
    server.world.volumes.append({"volid": volume, "content": "backup", "vmid": vmid, "ctime": 1_773_435_604})
    go_to(page, "#/storage/pve/local")
    page.get_by_role("button", name="Restore vzdump").click()
    dialog = page.get_by_role("dialog")
    if not is_deleted:
        expect(dialog).to_contain_text("kept for a day as a snapshot")
        press(page, "Open as a clone")
        dialog.get_by_label("VM ID").fill("101")
        expect(dialog).to_contain_text("Another VM has this ID")
        dialog.get_by_label("VM ID").fill("300")
    dialog.get_by_label("Storage").select_option("shared")
    press(page, "Restore")
    expect(dialog).to_have_count(0)
    form = {"vmid": "300", "archive": volume, "storage": "shared"}
    assert last_request(server) == ("POST", "/nodes/pve/qemu", form)


def test_a_replication_job_is_changed(page: Page, server: Any) -> None:
    server.world.replication.append({"id": "100-0", "target": "pve2", "rate": 5, "points": 3})
    visit(page, "100/replication")
    page.get_by_role("button", name="Edit replication to pve2").click()
    page.get_by_label("Schedule").select_option("every minute")
    page.get_by_label("Rate limit").fill("")
    press(page, "Save")
    expect(row(page, "pve2")).to_contain_text("every minute")
    assert server.world.replication == [{"id": "100-0", "target": "pve2", "schedule": "*:*", "points": "3"}]


def test_a_replication_job_changes_between_a_number_and_rules(page: Page, server: Any) -> None:
    server.world.replication.append(job := {"id": "100-0", "target": "pve2", "points": 3})
    visit(page, "100/replication")
    expect(row(page, "pve2")).to_contain_text("keeps the last 3")
    for choice, stored in (("24 hourly", {"prune-points": "keep-hourly=24"}), ("only the newest", {})):
        page.get_by_role("button", name="Edit replication to pve2").click()
        page.get_by_label("Replicas to keep").select_option(choice)
        press(page, "Save")
        expect(row(page, "pve2").get_by_text(f"keeps {choice}" if stored else "keeps")).to_have_count(
            len(stored)
        )
        assert {key: value for key, value in job.items() if "points" in key} == stored


def test_a_storage_is_changed(page: Page, server: Any) -> None:
    server.world.storages = {"local": False}
    server.world.storage_entries[0] |= {"content": "iso,vztmpl", "nodes": "pve,pve2"}
    go_to(page, "#/datacenter/storage")
    expect(row(page, "local")).to_contain_text("not available on pve")
    page.get_by_role("button", name="Edit local").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Backup").check()
    dialog.get_by_label("pve3").check()
    dialog.get_by_label("Enabled").uncheck()
    press(page, "Save")
    expect(row(page, "local")).to_contain_text("disabled")
    assert last_request(server)[2] == {"content": "iso,vztmpl,backup", "delete": "nodes", "disable": "1"}


def test_a_file_server_is_tested_before_it_is_saved(page: Page, server: Any) -> None:
    server.world.refuse_scans = "showmount is missing: apt install nfs-common"
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="NFS").click()
    for field, text in (("storage", "nas"), ("server", "192.0.2.10"), ("export", "/vms")):
        page.locator(f"#{field}").fill(text)
    press(page, "Add")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("apt install nfs-common")
    assert len(server.world.storage_entries) == 1
    page.get_by_label("Add it disabled").check()
    press(page, "Add")
    expect(row(page, "nas")).to_be_visible()
    assert server.world.storage_entries[-1]["disable"] == "1"


def test_a_maintenance_says_that_a_container_restarts(page: Page, server: Any) -> None:
    add_container(server.world)
    server.world.ha.resources = {sid: {"state": "started"} for sid in ("vm:100", "ct:130")}
    page.reload()
    go_to(page, "#/node/pve")
    page.get_by_role("button", name="Maintenance", exact=True).click()
    expect(page.get_by_role("dialog")).to_contain_text("Containers that restart on another node130")


def test_a_dialog_closes_only_when_the_next_edit_has_the_new_digest(page: Page, server: Any) -> None:
    visit(page, "100/options")
    page.get_by_role("button", name="Edit: Name").click()
    page.get_by_role("dialog").get_by_role("textbox").fill("first")
    held, is_slow = list[Route](), True
    page.route("**/100/pending", lambda route: held.append(route) if is_slow else route.continue_())
    with page.expect_request("**/100/pending"):
        press(page, "OK")
    expect(page.get_by_role("dialog")).to_be_visible()
    is_slow = False
    for route in held:
        route.continue_()
    page.get_by_role("button", name="Edit: Name").click()
    page.get_by_role("dialog").get_by_role("textbox").fill("second")
    press(page, "OK")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert details(server).settings["name"] == "second"
