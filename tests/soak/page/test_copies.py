"""Tests the table of a VM's copies and its three actions, against the fake API."""

from __future__ import annotations

import time
from typing import Any

from guest_steps import last_request, visit
from page_steps import press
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


def rows_of(page: Page, name: str = "Copies") -> Locator:
    return page.get_by_role("region", name=name).locator("tbody tr")


def test_a_restore_point_is_cloned_and_deleted_and_a_running_vm_is_not_switched(
    page: Page, server: Any
) -> None:
    add_copies(server, 100, "pve2")
    visit(page, "100/replication")
    rows, dialog = rows_of(page), page.get_by_role("dialog")
    expect(rows).to_contain_text(["Primary", "Replication job", "1 MiB", "Before a failoverLacks scsi1."])
    expect(rows.nth(0).get_by_role("button")).to_have_count(0)
    expect(rows.nth(1).get_by_role("button")).to_have_text(["Start from it", "Clone"])
    rows.nth(2).get_by_role("button", name="Start from it").click()
    expect(dialog).to_contain_text("Shut it down first")
    expect(dialog.get_by_role("button", name="Start on pve2")).to_be_disabled()
    press(page, "Cancel")
    rows.nth(2).get_by_role("button", name="Clone").click()
    press(page, "Clone")
    expect(dialog).to_have_count(0)
    form = {"node": "pve2", "copy": POINT, "newid": "103", "start": "1"}
    assert last_request(server) == ("POST", "/kvorum/copies/100/clone", form)
    rows.nth(2).get_by_role("button", name="Delete").click()
    press(page, "Delete")
    expect(rows).to_contain_text(["Primary", "Replication job", "Before a failover"])
    expect(rows).to_have_count(3)


def test_a_stopped_vm_can_stay_on_its_node_and_be_rolled_back(page: Page, server: Any) -> None:
    add_copies(server, 102, "pve")
    visit(page, "102/replication")
    rows_of(page).nth(2).get_by_role("button", name="Start from it").click()
    page.get_by_label("Keep the VM on pve2").check()
    press(page, "Roll back")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert last_request(server) == ("POST", "/kvorum/nodes/pve2/replication/102-0/rollback", {"point": POINT})


def test_the_copies_of_a_dead_nodes_vm_need_confirmations(page: Page, server: Any) -> None:
    add_copies(server, 110, "pve", last=1)
    server.world.online.discard("pve2")
    visit(page, "110/replication")
    state, dialog = rows_of(page).last, page.get_by_role("dialog")
    expect(page.get_by_role("region", name="Copies")).to_contain_text("No answer from pve2")
    state.get_by_role("button", name="Delete").click()
    expect(dialog).to_contain_text("This may be the last copy")
    expect(dialog.get_by_role("button", name="Delete")).to_be_disabled()
    press(page, "Cancel")
    state.get_by_role("button", name="Start from it").click()
    expect(dialog.get_by_role("button", name="Start on pve")).to_be_disabled()
    dialog.get_by_label("pve2 is switched off").check()
    press(page, "Start on pve")
    expect(dialog).to_have_count(0)
    form = {"node": "pve", "copy": STATE, "source-is-off": "1"}
    assert last_request(server) == ("POST", "/kvorum/copies/110/recover", form)


def test_the_dialog_that_deletes_a_vm_says_which_copies_stay(page: Page, server: Any) -> None:
    add_copies(server, 102, "pve3")
    visit(page, "102")
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Delete…").click()
    expect(page.get_by_role("dialog")).to_contain_text("stay on pve3. Protection → Replication lists them")


def test_the_copies_of_a_deleted_vm_are_listed_below_the_jobs(page: Page, server: Any) -> None:
    add_copies(server, 555, "pve2", last=1, origin="former-job")
    page.goto(f"{page.url.partition('#')[0]}#/datacenter/replication")
    rows = rows_of(page, "Copies of the deleted VM 555")
    rows.first.get_by_role("button", name="Start from it").click()
    expect(page.get_by_role("dialog")).to_contain_text("The VM is created again")
    press(page, "Cancel")
    rows.first.get_by_role("button", name="Delete").click()
    page.get_by_label("Delete it anyway").check()
    press(page, "Delete")
    expect(rows).to_have_count(2)
