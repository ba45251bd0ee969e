"""Tests "Protect this VM", the summary of the section Protection, and the overview's other parts."""

from __future__ import annotations

import time
from typing import Any

import pytest
from guest_steps import details, last_request, visit
from page_steps import open_section, press, task_notice
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.timeout(90)
LOCAL_DISK = "local:100/vm-100-disk-0.qcow2,size=8G"


def open_dialog(page: Page, vmid: int = 100) -> Locator:
    visit(page, str(vmid))
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Protect…").click()
    return page.get_by_role("dialog")


def test_protection_switches_ha_on_and_goes_on_after_a_failure(page: Page, server: Any) -> None:
    world = server.world
    details(server).settings |= {"scsi0": LOCAL_DISK, "ide2": "local:iso/debian-13.iso,media=cdrom"}
    world.ha.agents, world.ha.refuse = set(), "no usable watchdog"
    dialog = open_dialog(page)
    expect(dialog.get_by_role("option", name="pve")).to_have_text(["pve3", "pve2"])
    expect(dialog).to_contain_text("HA will be enabled on pve, pve2, pve3")
    expect(dialog).to_contain_text("keeps each backup on pve and pve2.")
    expect(dialog).not_to_contain_text("beside the disks")
    expect(dialog).to_contain_text("The storage local-restic will be added.")
    expect(dialog).to_contain_text("need about 6 GiB, if 1 % of the data changes each day.")
    dialog.get_by_label("Incremental").uncheck()
    expect(dialog).to_contain_text(
        "The usual 14 don't fit. That needs 60 GiB. The storage local on pve has room for 48 GiB."
    )
    dialog.get_by_label("Backups to keep").select_option("last 3, 7 daily, 4 weekly")
    expect(dialog).to_contain_text("Keep fewer")
    dialog.get_by_label("Backups to keep").select_option("last 2")
    expect(dialog).not_to_contain_text("Keep fewer")
    press(page, "Protect")
    expect(dialog.get_by_role("alert")).to_contain_text("can't put the VM under HA: no usable watchdog")
    expect(dialog).to_contain_text("Another node has a replica.")
    world.ha.refuse = ""
    press(page, "Try again")
    expect(dialog.get_by_role("status")).to_contain_text("If pve fails: 100 web starts on pve3.")
    expect(dialog.get_by_role("listitem")).to_have_count(4)
    sent = {"vms": "100", "incremental": "0", "prune-backups": "keep-last=2", "replica": "0"}
    assert last_request(server) == ("POST", "/kvorum/cluster/protect", sent)


def test_backups_that_dont_fit_have_their_figures_and_leave_the_choices(page: Page, server: Any) -> None:
    details(server).settings["scsi0"] = LOCAL_DISK
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("fake_protect.FREE_GIB", 20)
        backup = open_dialog(page).get_by_role("group", name="Backup")
        backup.get_by_label("Incremental").uncheck()
        expect(backup).to_contain_text(
            "Not even two backups fit. That needs 12 GiB. The storage local on pve"
        )
        backup.get_by_label("Incremental").check()
        expect(backup).to_contain_text("One backup is made now.")


def test_a_large_qcow2_disk_keeps_fewer_replicas_unless_the_user_chooses(page: Page, server: Any) -> None:
    details(server).settings["scsi0"] = LOCAL_DISK.replace("8G", "500G")
    dialog = open_dialog(page)
    expect(dialog.get_by_label("Replicas to keep")).to_have_value("keep-hourly=3")
    expect(dialog).to_contain_text("large qcow2 disk (scsi0)")
    dialog.get_by_label("Replicas to keep").select_option("24 hourly")
    expect(dialog).not_to_contain_text("large qcow2 disk")
    press(page, "Protect")
    expect(dialog.get_by_role("status")).to_contain_text("If pve fails")
    assert server.world.replication[0]["prune-points"] == "keep-hourly=24"


def test_many_guests_are_protected_without_a_question_about_their_backups(page: Page, server: Any) -> None:
    details(server).settings["scsi0"] = f"{LOCAL_DISK},replicate=0"
    old = {"volid": "local:backup/vzdump-qemu-101-2020_01_01-02_00_00.vma", "content": "backup", "size": 1}
    server.world.volumes.append(old | {"vmid": 101, "ctime": 1_577_844_000})
    open_section(page, "VMs and containers")
    for name in ("100 web", "101 database"):
        page.get_by_role("checkbox", name=name).check()
    page.get_by_role("button", name="Protect…").click()
    dialog = page.get_by_role("dialog", name="Protect 2 VMs")
    ha = dialog.get_by_role("group", name="High availability")
    expect(ha).to_contain_text("For 101 database.")
    expect(ha).to_contain_text("100 web: Replication leaves out these local disks: scsi0.")
    dialog.get_by_label("Incremental").uncheck()  # a new storage has no backups
    press(page, "Protect")
    expect(dialog.get_by_role("status")).to_have_text("All steps are done.")
    expect(dialog.get_by_role("listitem")).to_have_text(["100 web", "101 database"])
    assert last_request(server)[2] == {
        "vms": "100,101",
        "incremental": "0",
        "replica": "0",
    }


def test_a_stopped_vm_on_shared_storage_needs_no_replica_and_stays_off(page: Page, server: Any) -> None:
    dialog = open_dialog(page, 102)
    expect(dialog).to_contain_text("The VM needs no replica")
    expect(dialog).to_contain_text("The VM stays off until you start it.")
    dialog.get_by_role("checkbox", name="Backup").uncheck()
    press(page, "Protect")
    expect(dialog.get_by_role("status")).to_have_text("All steps are done.")
    assert last_request(server)[2] == {"vms": "102", "replica": "0", "backup": "0"}


def test_what_would_fail_or_do_harm_is_not_chosen(page: Page, server: Any) -> None:
    world = server.world
    details(server).settings |= {"scsi0": LOCAL_DISK, "scsi1": f"{LOCAL_DISK},replicate=0"}
    world.replication.append({"id": "100-0", "target": "pve2", "disable": True})
    dialog = open_dialog(page)
    ha = dialog.get_by_role("group", name="High availability")
    expect(ha).to_contain_text("Replication leaves out these local disks: scsi1.")
    expect(dialog.get_by_role("checkbox", name="Replica")).not_to_be_checked()
    ha.get_by_role("link", name="Open Hardware").click()
    world.online.discard("pve3")
    page.reload()
    open_dialog(page, 101)
    expect(ha).to_contain_text("Without pve, the other nodes have no quorum")
    expect(ha.get_by_role("checkbox")).not_to_be_checked()


def test_an_offline_target_is_named_and_another_node_is_proposed(page: Page, server: Any) -> None:
    world = server.world
    details(server).settings["scsi0"] = LOCAL_DISK
    world.replication.append({"id": "100-0", "target": "pve2", "last_sync": int(time.time())})
    world.ha.resources = {"vm:100": {"state": "started"}}
    world.ha.causes[100] = "quorum"
    world.online.discard("pve2")
    dialog = open_dialog(page)
    expect(dialog.get_by_label("Target")).to_have_value("pve3")
    expect(dialog).to_contain_text("The present job copies to pve2, which is offline.")
    ha = dialog.get_by_role("group", name="High availability")
    expect(ha).to_contain_text("If its node fails: stays off")
    expect(ha.get_by_role("img")).to_have_accessible_name("problem")


def test_backups_beside_the_disks_lead_to_the_jobs_and_the_storages(page: Page, server: Any) -> None:
    world, now = server.world, int(time.time())
    details(server).settings["scsi0"] = "nas:100/vm-100-disk-0.qcow2,size=8G"
    world.backup_jobs = {"nightly": {"vmid": "100", "schedule": "02:00"}}
    world.notifications.last = [{"vmid": 100, "overdue": 0, "last": now - 60}]
    open_section(page, "Protection")
    web = page.get_by_role("region", name="Protection of each guest").get_by_role("row", name="100 web")
    warning = web.get_by_role("link", name="on the same storage as the disks")
    expect(warning).to_have_attribute("href", "#/datacenter/backups")
    web.get_by_role("button", name="Protect 100 web").click()
    backup = page.get_by_role("dialog").get_by_role("group", name="Backup")
    expect(backup).to_contain_text("The backups lie beside the disks on nas.")
    expect(backup.get_by_role("img")).to_have_accessible_name("gap")
    expect(backup.get_by_role("link")).to_have_text(["Change the jobs", "Add a storage"])
    backup.get_by_role("link", name="Change the jobs").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert page.url.endswith("#/datacenter/backups")


def test_the_summary_puts_failures_and_gaps_first_and_restores_a_deleted_vm(page: Page, server: Any) -> None:
    world, now = server.world, int(time.time())
    world.backup_jobs = {"nightly": {"vmid": "100,110", "schedule": "02:00"}}
    world.notifications.last = [
        {"vmid": 100, "overdue": 0, "last": now - 60},
        {"vmid": 110, "overdue": 0, "failed": now - 60},
        {"vmid": 101, "overdue": 0, "last": now - 60},
    ]
    world.ha.resources = {"vm:100": {"state": "started"}}
    backup = {"content": "backup", "size": 1, "notes": "wiki"}
    name = "local:backup/vzdump-qemu-{}-2026_03_{}-21_00_04.vma"
    world.backups_elsewhere["pve2"] = [
        backup | {"volid": name.format(vmid, day), "vmid": vmid, "ctime": now - 9000 + day}
        for vmid, day in ((130, 12), (130, 13), (110, 13))
    ]
    page.reload()
    open_section(page, "Protection")
    guests = page.get_by_role("region", name="Protection of each guest")
    expect(guests).to_contain_text("1 of 5 protected")
    expect(guests.locator("tbody tr")).to_contain_text(["failed", "102", "120", "starts on pve3"])
    expect(guests.get_by_role("row", name="101 database")).to_contain_text("but in no job")
    expect(page.get_by_role("region", name="Backup jobs")).to_contain_text("failed: 110 build")
    deleted = page.get_by_role("region", name="Backups of deleted VMs")
    expect(deleted.get_by_role("rowheader")).to_have_text(["130 wiki"])
    deleted.get_by_role("button", name="Restore VM 130").click()
    press(page, "Restore")
    expect(deleted).to_have_count(0)
    assert last_request(server)[2] == {"vmid": "130", "archive": name.format(130, 13)}


def test_the_limit_on_a_replicas_age_is_set_and_removed(page: Page, server: Any) -> None:
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    open_section(page, "Protection", "HA")
    for before, typed, sent in (("", "300", "max_replica_age"), ("300", "", "delete")):
        with page.expect_response("**/ha/resources"):
            page.get_by_role("button", name="Edit HA of 100 web").click()
        expect(page.get_by_label("Max. replica age")).to_have_value(before)
        page.get_by_label("Max. replica age").fill(typed)
        press(page, "Save")
        expect(page.get_by_role("dialog")).to_have_count(0)
        assert last_request(server)[2] == {sent: typed or "max_replica_age"}


def test_the_overview_has_graphs_of_the_day_and_says_when_it_is_read_only(page: Page, server: Any) -> None:
    server.world.storages = {"local": True, "nas": False}
    page.reload()
    for name, count in (("Nodes", 3), ("Storages", 1)):
        panel = page.get_by_role("region", name=name, exact=True)
        panel.locator("tbody tr").last.scroll_into_view_if_needed()
        expect(panel.get_by_role("img", name="Last day: at most 35")).to_have_count(count)
    expect(panel.get_by_role("rowheader")).to_contain_text(["nas", "local"])
    server.world.online = {"pve"}
    expect(page.get_by_role("region", name="Problems").get_by_role("heading")).to_contain_text("Read-only")


def test_the_overview_enables_ha_where_it_does_not_run(page: Page, server: Any) -> None:
    server.world.ha.agents, server.world.ha.resources = {"pve", "pve2"}, {"vm:100": {"state": "started"}}
    problems = page.get_by_role("region", name="Problems")
    problems.get_by_role("button", name="Enable HA on pve3").click()
    press(page, "Enable HA on pve3")
    expect(problems).to_contain_text("All is well")


def test_the_first_steps_stay_until_the_node_has_a_backup_and_notifies(page: Page, server: Any) -> None:
    world = server.world
    web, world.guests, world.clustered = world.guests[100], {}, False
    page.reload()
    steps = page.get_by_role("region", name="First steps")
    steps.get_by_role("button", name="Choose a system").click()
    press(page, "Cancel")
    world.guests = {100: web}
    steps.get_by_role("button", name="Protect the VM").click()
    expect(page.get_by_role("dialog").get_by_text("This needs a second node.")).to_have_count(2)
    press(page, "Protect")
    expect(page.get_by_role("dialog").get_by_role("status")).to_have_text("All steps are done.")
    steps = page.locator("section[aria-label='First steps']")
    expect(steps).not_to_contain_text("Protect the VM")
    expect(steps).to_contain_text("Get notified")
    world.notifications.targets["phone"] = {"type": "webhook", "origin": "user-created"}
    world.notifications.matchers["default-matcher"]["target"] = ["phone"]
    page.reload()
    expect(page.get_by_role("region", name="Problems")).to_be_visible()
    expect(steps).to_have_count(0)


def test_the_cluster_is_shut_down_after_a_confirmation(page: Page, server: Any) -> None:
    server.world.online.discard("pve3")
    open_section(page, "Settings", "Cluster")
    page.get_by_role("toolbar").get_by_role("button", name="Shut down cluster").click()
    expect(page.get_by_role("dialog")).to_contain_text("100 web, 101 database, 110 build")
    expect(page.get_by_role("dialog")).to_contain_text("does not reach these offline nodes: pve3")
    press(page, "Shut down cluster")
    expect(task_notice(page)).to_contain_text("OK")
    assert last_request(server) == ("POST", "/kvorum/cluster/shutdown", {})
