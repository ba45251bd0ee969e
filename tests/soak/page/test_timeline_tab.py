"""Tests a guest's timeline and the file dialog, against the fake API."""

from __future__ import annotations

import time
from typing import Any

from guest_steps import act, details, last_request, visit
from page_steps import go_to, press
from playwright.sync_api import Locator, Page, expect

POINT, STATE = f"{1:016x}", "last-state-20300131-235959"


def add_copies(server: Any, vmid: int, node: str, **more: object) -> None:
    now, job = int(time.time()), {"node": node, "job": f"{vmid}-0", "origin": "job", **more}
    server.world.copies[vmid] = [
        {**job, "copy": f"{0:016x}", "kind": "replica", "time": now - 60},
        {**job, "copy": POINT, "kind": "restore-point", "time": now - 3600, "size": 1 << 20},
        {**job, "copy": STATE, "kind": "last-state", "time": 1_773_435_604, "origin": "failover",
         "lacks": "scsi1"},
    ]  # fmt: skip


def accepted(server: Any, vmid: int) -> dict[str, str]:
    """Returns what the page has asked for, beside the digest that the fake API has checked."""
    verb, path, form = last_request(server)
    assert (verb, path) == ("POST", f"/kvorum/guests/{vmid}/go-back")
    return form


def rows_of(page: Page, name: str = "Timeline") -> Locator:
    return page.get_by_role("region", name=name).locator("tbody tr")


def test_a_restore_point_is_cloned_and_deleted_and_a_running_vm_goes_back_in_place(
    page: Page, server: Any
) -> None:
    add_copies(server, 100, "pve2")
    visit(page, "100/timeline")
    rows, dialog = rows_of(page), page.get_by_role("dialog")
    expect(rows).to_contain_text(
        ["Replica", "1 MiB", "Kept replicaLeft by a failover · May have unreplicated dataLacks scsi1."]
    )
    act(rows.nth(1), "Go back")
    expect(dialog).to_contain_text("is shut down first")
    press(page, "Go back")
    expect(dialog).to_have_count(0)
    assert accepted(server, 100) == {"state": POINT}
    act(rows.nth(1), "Open as a clone")
    press(page, "Clone")
    expect(dialog).to_have_count(0)
    form = {"node": "pve2", "copy": POINT, "newid": "103", "start": "1"}
    assert last_request(server) == ("POST", "/kvorum/copies/100/clone", form)
    act(rows.nth(1), "Delete")
    press(page, "Delete")
    expect(rows).to_contain_text(["Replica", "Left by a failover"])
    expect(rows).to_have_count(2)


def test_a_plan_names_the_loss_and_is_shown_again_if_it_has_changed(page: Page, server: Any) -> None:
    add_copies(server, 102, "pve")
    visit(page, "102/timeline")
    rows_of(page).nth(1).get_by_role("button", name="Go back").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("so you can undo this")
    dialog.get_by_label("Keep the present state for a day").uncheck()
    expect(dialog).to_contain_text("All later changes are lost.")
    server.world.guests[102]["status"] = "running"
    press(page, "Go back")
    expect(dialog).to_contain_text("has changed since the plan")
    expect(dialog).to_contain_text("It is shut down first")
    press(page, "Go back")
    expect(dialog).to_have_count(0)
    assert accepted(server, 102) == {"state": POINT, "keep": "0"}


def test_a_vm_with_a_failed_disk_goes_to_its_replica_without_a_shutdown(page: Page, server: Any) -> None:
    add_copies(server, 100, "pve2")
    server.world.copies[100].append(
        {"kind": "primary", "node": "pve", "remark": "failed", "note": "I/O error"}
    )
    visit(page, "100/timeline")
    act(rows_of(page).first, "Go back")
    expect(page.get_by_role("dialog")).to_contain_text("It is stopped at once")
    press(page, "Start on pve2")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert accepted(server, 100) == {"state": f"{0:016x}"}


def test_the_copies_of_a_dead_nodes_vm_need_confirmations(page: Page, server: Any) -> None:
    add_copies(server, 110, "pve", last=1)
    server.world.online.discard("pve2")
    visit(page, "110/timeline")
    state, dialog = rows_of(page).last, page.get_by_role("dialog")
    expect(page.get_by_role("region", name="Timeline")).to_contain_text("No answer from pve2")
    act(state, "Delete")
    expect(dialog).to_contain_text("This may be all that is left")
    expect(dialog.get_by_role("button", name="Delete")).to_be_disabled()
    press(page, "Cancel")
    state.get_by_role("button", name="Go back").click()
    expect(dialog.get_by_role("button", name="Start on pve")).to_be_disabled()
    dialog.get_by_label("pve2 is switched off").check()
    press(page, "Start on pve")
    expect(dialog).to_have_count(0)
    assert accepted(server, 110) == {"state": STATE, "start": "1", "source-is-off": "1"}


def test_the_dialog_that_deletes_a_vm_says_which_copies_stay(page: Page, server: Any) -> None:
    add_copies(server, 102, "pve3")
    visit(page, "102")
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Delete…").click()
    expect(page.get_by_role("dialog")).to_contain_text("stay on pve3. Protection → Replication lists them")


def test_the_copies_of_a_deleted_vm_are_listed_below_the_jobs(page: Page, server: Any) -> None:
    add_copies(server, 555, "pve2", last=1, origin="former-job")
    page.goto(f"{page.url.partition('#')[0]}#/datacenter/replication")
    rows = rows_of(page, "Timeline of the deleted guest 555")
    rows.first.get_by_role("button", name="Go back").click()
    expect(page.get_by_role("dialog")).to_contain_text("It is created again on pve2")
    press(page, "Cancel")
    act(rows.first, "Delete")
    page.get_by_label("Delete it anyway").check()
    press(page, "Delete")
    expect(rows).to_have_count(2)


def add_twins(server: Any) -> None:
    volume = "local:backup/vzdump-qemu-100-2026_03_13-21_00_04.vma.zst"
    stored = {"volid": volume, "content": "backup", "vmid": 100, "ctime": 1_773_435_604, "size": 1 << 30}
    failed = {"state": "failed", "time": int(time.time()), "text": "truncated"}
    server.world.volumes.append(stored | {"verification": failed})
    server.world.backups_elsewhere = {"pve2": [stored]}


def test_the_sound_twin_is_restored_and_only_the_chosen_one_is_deleted(page: Page, server: Any) -> None:
    add_twins(server)
    details(server).snapshot("before", "", False)
    visit(page, "100/timeline")
    backup, dialog = rows_of(page).filter(has_text="local on pve and pve2"), page.get_by_role("dialog")
    act(backup, "Go back")
    expect(dialog).to_contain_text("It is restored from pve2/local.")
    dialog.get_by_label("Keep the present state for a day").uncheck()
    expect(dialog).to_contain_text("It loses these snapshots: before.")
    press(page, "Go back")
    expect(dialog).to_have_count(0)
    assert accepted(server, 100) == {"state": "backup-20260313-210004", "keep": "0"}
    act(backup, "Delete")
    expect(dialog.get_by_role("button", name="Delete")).to_be_disabled()
    dialog.get_by_label("Delete from local on pve", exact=True).check()
    press(page, "Delete")
    expect(rows_of(page).last).to_contain_text("local on pve2")
    assert [path.split("/")[2] for verb, path, _ in server.world.requests if verb == "DELETE"] == ["pve"]


def test_files_open_after_the_reader_is_installed_also_from_a_storage(
    open_page: Any, logged_in: Any, server: Any
) -> None:
    add_twins(server)
    details(server).snapshot("before", "", False)
    server.world.storages = {"local": True}
    page = logged_in(open_page())
    visit(page, "100/timeline")
    page.get_by_role("button", name="Browse files: Snapshot before").click()
    press(page, "Install libguestfs")
    press(page, "etc/")
    links = page.get_by_role("dialog").get_by_role("link")
    expect(links).to_have_accessible_name("Download: <b>hosts")
    url = "/api2/json/kvorum/nodes/pve/file-restore/download?vmid=100&snapshot=before&filepath=%3Cb%3Ehosts"
    expect(links).to_have_attribute("href", url)
    page.keyboard.press("Escape")
    go_to(page, "#/storage/pve/local")
    page.get_by_role("button", name="Browse files: vzdump").click()
    expect(links).to_have_text(["Download ZIP", "Download"])
