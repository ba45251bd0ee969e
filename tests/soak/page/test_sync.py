"""Tests how the page offers synchronous replication, and shows its states."""

from __future__ import annotations

import re
import time
from typing import Any

import pytest
from guest_steps import details, last_request, row, visit
from page_steps import go_to, open_section, press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(90)
BEHIND = {"replica_state": "behind", "replica_behind": 90}
ALONE = {"sync_state": "alone", "sync_since": 1_000, "sync_reason": "the target is full", "error": "alone"}


def test_the_dialog_of_a_job_sets_the_mode_and_says_what_is_in_the_way(page: Page, server: Any) -> None:
    server.world.online.discard("pve3")
    visit(page, "100/replication")
    page.get_by_role("button", name="Add").click()
    mode = page.get_by_label("Mode", exact=True)
    mode.select_option("sync")
    expect(mode).to_have_accessible_description(re.compile("a failover loses nothing, but each write waits"))
    page.get_by_label("Trim", exact=True).select_option("sun 03:00")
    press(page, "Add")
    expect(mode).to_have_accessible_description(re.compile("needs a third vote"))
    server.world.online.add("pve3")
    press(page, "Add")
    expect(row(page, "pve2")).to_contain_text("alone, because the VM needs a restart")
    page.get_by_role("button", name="Edit replication to pve2").click()
    expect(mode).to_have_value("sync")
    expect(page.get_by_label("Trim", exact=True)).to_have_value("sun 03:00")
    mode.select_option("async")
    press(page, "Save")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert last_request(server)[2]["mode"] == "async" and "trim" not in server.world.replication[0]


def test_choosing_the_mode_offers_a_migration_and_leaves_no_warning(page: Page, server: Any) -> None:
    visit(page, "100/replication")
    page.get_by_role("button", name="Add").click()
    page.get_by_label("Mode", exact=True).select_option("sync")
    expect(page.get_by_role("dialog")).to_contain_text("Until then, the job protects it asynchronously")
    page.get_by_label("Migrate now").check()
    with page.expect_request(lambda sent: sent.method == "POST" and sent.url.endswith("/migrate")) as request:
        press(page, "Add")
    assert request.value.post_data == "target=pve2&online=1&with-local-disks=1"
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.locator(".kv-warnings")).to_have_count(0)


def test_an_obstacle_to_that_migration_opens_its_dialog(page: Page, server: Any) -> None:
    server.world.guests[100]["findings"] = {"not_allowed_nodes": {"pve2": {}}}
    visit(page, "100/replication")
    page.get_by_role("button", name="Add").click()
    page.get_by_label("Mode", exact=True).select_option("sync")
    page.get_by_label("Migrate now").check()
    press(page, "Add")
    expect(page.get_by_role("radio", name="pve2")).to_be_disabled()


def test_protecting_a_vm_offers_the_mode_and_does_not_hide_a_missing_restart(page: Page, server: Any) -> None:
    details(server).settings["scsi0"] = "local:100/vm-100-disk-0.qcow2,size=8G"
    visit(page, "100")
    page.get_by_role("button", name="Protect this VM").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Mode", exact=True).select_option("sync")
    dialog.get_by_role("checkbox", name="Backup").uncheck()
    press(page, "Protect")
    expect(dialog.get_by_role("status")).to_contain_text("alone, because the VM needs a restart")
    assert server.world.replication[0]["mode"] == "sync"


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"sync_state": "in-sync", "replica_state": "complete"}, "in sync"),
        ({"sync_state": "catching-up", "sync_percent": 40, **BEHIND}, "catching up, 40 %"),
        (ALONE | BEHIND, "alone since .+, because the target is full"),
    ],
    ids=["in-sync", "catching-up", "alone"],
)
def test_every_view_has_the_state(page: Page, server: Any, fields: dict[str, Any], text: str) -> None:
    job = {"id": "100-0", "target": "pve2", "mode": "sync", "last_sync": int(time.time())}
    server.world.replication.append(job | fields)
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    state, is_safe = re.compile(text), text == "in sync"
    page.reload()
    for route in ("#/guest/100", "#/guest/100/replication", "#/node/pve"):
        go_to(page, route)
        expect(page.locator("#main").get_by_text(state)).to_be_visible()
        warned = page.locator("#main .kv-late, .kv-findings li:not(:has([data-severity=none]))")
        expect(warned.filter(has_text=state)).to_have_count(0 if is_safe else 1)
    open_section(page, "Protection")
    finding = page.get_by_role("region", name="Protection of each guest").locator("li", has_text=state)
    expect(finding).to_be_visible()
    expect(finding.locator("[data-severity=none]")).to_have_count(1 if is_safe else 0)
